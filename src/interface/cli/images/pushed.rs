//! Lists and deletes pushed images.

use std::time::Duration;

use clap::Args;

use super::short_id;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::table::Table;
use crate::time::ago;
use pannier_client::ClientError;
use pannier_model::pushed_image::short_name;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_wire::types::images::{ImageCopy, ImageCopyStatus, PushedImage};

pub async fn list(session: &Session, as_json: bool) -> Outcome {
    let images = session.client.pushed_images(0, Duration::ZERO).await?.value;
    let has_namespaces = session.client.namespace() == Some("*");
    show(as_json, &images, || table(&images, has_namespaces).render_or("No pushed images", session.style))?;
    Ok(Exit::Ok)
}

fn table(images: &[PushedImage], has_namespaces: bool) -> Table {
    let joined = |texts: &[String]| if texts.is_empty() { "<none>".to_owned() } else { texts.join(", ") };
    let mut table = Table::new(["ID", "Names", "Platform", "Size", "Nodes", "Jobs", "Pushed"]);
    for image in images {
        table.row([
            short_id(&image.id).into(),
            joined(&image.names).into(),
            (&image.platform).into(),
            human_size(image.size).into(),
            joined(&image.copies.iter().map(describe).collect::<Vec<_>>()).into(),
            joined(&image.jobs).into(),
            ago(image.push_time, Timestamp::now()).into(),
        ]);
    }
    if has_namespaces {
        table.column("Namespace", images.iter().map(|image| (&image.namespace).into()));
    }
    table
}

fn describe(copy: &ImageCopy) -> String {
    match copy.status {
        ImageCopyStatus::Complete => copy.node_name.clone(),
        ImageCopyStatus::Copying => format!("{} (copying)", copy.node_name),
        ImageCopyStatus::Unavailable => format!("{} (unavailable)", copy.node_name),
        ImageCopyStatus::Failed => format!("{} ({})", copy.node_name, copy.error),
    }
}

/// Delete a pushed image
///
/// New jobs no longer find the name. The nodes keep the data while the image has another name, or a version of a job uses it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier image delete shop:1")]
pub struct DeleteArgs {
    name: String,
    #[command(flatten)]
    connection: Connection,
}

impl DeleteArgs {
    pub async fn run(self) -> Outcome {
        let (client, name) = (self.connection.open()?.client, short_name(&self.name));
        let images = client.pushed_images(0, Duration::ZERO).await?.value;
        match client.delete_pushed_image(&name).await {
            // The leader has just recorded a copy.
            Err(ClientError::Status { code: 409, .. }) => client.delete_pushed_image(&name).await?,
            deleted => deleted?,
        }
        match images.iter().find(|image| image.names.contains(&name) && !image.jobs.is_empty()) {
            Some(image) => print(&format!("Deleted {name}. Its data stays for the versions of these jobs: {}", image.jobs.join(", ")))?,
            None => print(&format!("Deleted {name}"))?,
        }
        Ok(Exit::Ok)
    }
}
