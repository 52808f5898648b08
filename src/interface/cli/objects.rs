//! The commands that stored objects share. The variant that holds the arguments gives the command its description and examples.

use std::marker::PhantomData;

use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::paging::{PageArgs, note_next};
use crate::resolve;
use crate::specification::{self, Specification};
use crate::style::Style;
use crate::table::Table;
use pannier_client::{ClientError, Rows};
use pannier_wire::NamedObject;

/// How the command line shows an object.
pub trait CliObject: NamedObject {
    /// The argument in the usage line, in upper case.
    const ARGUMENT: &str;

    fn table(objects: &[Self]) -> Table;

    fn render(&self, style: Style) -> String;

    /// The message for a failed delete.
    fn delete_error(name: &str, error: ClientError) -> anyhow::Error {
        resolve::missing(Self::KIND, name, error)
    }
}

/// Finds the name that `prefix` is the beginning of.
pub async fn resolve_name<T: NamedObject>(session: &Session, prefix: &str) -> anyhow::Result<String> {
    let objects = session.client.list_objects::<T>(Rows::from(prefix)).await?.value;
    resolve::pick(T::KIND, prefix, &objects.iter().map(|object| object.object_name().to_owned()).collect::<Vec<_>>())
}

#[derive(Args)]
pub struct ListArgs<T: CliObject> {
    #[command(flatten)]
    page: PageArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
    #[arg(skip)]
    object: PhantomData<T>,
}

impl<T: CliObject> ListArgs<T> {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let page = session.client.list_objects::<T>(self.page.rows()).await?;
        show(self.json, &page.value, || T::table(&page.value).render(session.style))?;
        note_next(&page);
        Ok(Exit::Ok)
    }
}

#[derive(Args)]
pub struct InfoArgs<T: CliObject> {
    #[arg(value_name = T::ARGUMENT, help = format!("Name of the {}, or the beginning of it", T::ARGUMENT.to_lowercase()))]
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
    #[arg(skip)]
    object: PhantomData<T>,
}

impl<T: CliObject> InfoArgs<T> {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let name = resolve_name::<T>(&session, &self.name).await?;
        let object: T = session.client.object(&name).await?;
        show(self.json, &object, || object.render(session.style))?;
        Ok(Exit::Ok)
    }
}

#[derive(Args)]
pub struct ApplyArgs<T: CliObject + Specification> {
    /// The specification, `-` for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// Read the specification as JSON of the API instead of HCL
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
    #[arg(skip)]
    object: PhantomData<T>,
}

impl<T: CliObject + Specification> ApplyArgs<T> {
    pub async fn run(self) -> Outcome {
        let object: T = specification::read(&self.file, self.json)?;
        self.connection.open()?.client.write_object(&object).await?;
        print(&format!("Successfully applied {} {:?}!", T::KIND, object.object_name()))?;
        Ok(Exit::Ok)
    }
}

#[derive(Args)]
pub struct DeleteArgs<T: CliObject> {
    #[arg(value_name = T::ARGUMENT, help = format!("Name of the {}", T::ARGUMENT.to_lowercase()))]
    name: String,
    #[command(flatten)]
    connection: Connection,
    #[arg(skip)]
    object: PhantomData<T>,
}

impl<T: CliObject> DeleteArgs<T> {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        session.client.delete_object::<T>(&self.name).await.map_err(|error| T::delete_error(&self.name, error))?;
        print(&format!("Successfully deleted {} {:?}!", T::KIND, self.name))?;
        Ok(Exit::Ok)
    }
}
