//! `var get`: read a variable.

use anyhow::anyhow;
use clap::Args;

use super::format::{Format, FormatArgs};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::print_bytes;
use crate::output::print_verbatim;
use crate::terminal::Stream;

/// Read a variable
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier var get nomad/jobs/web
  pannier var get -item password nomad/jobs/web
  pannier var get -template '{{.Items.user}}:{{.Items.password}}' nomad/jobs/web")]
pub struct GetArgs {
    /// The variable's path
    #[arg(value_name = "PATH")]
    path: String,
    /// Print this item's value and nothing else
    #[arg(long, value_name = "KEY")]
    item: Option<String>,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    connection: Connection,
}

impl GetArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let variable = session.client.variable(&self.path).await.map_err(|error| match error.is_not_found() {
            true => anyhow!("Variable not found"),
            false => error.into(),
        })?;
        match &self.item {
            Some(key) => {
                let value = variable.items.as_ref().and_then(|items| items.get(key));
                let value = value.ok_or_else(|| anyhow!("the variable {:?} has no item {key:?}", self.path))?;
                if nomad::is_active() && !Stream::Output.is_terminal() { print_bytes(value.as_bytes())? } else { print_verbatim(value)? }
            }
            None => self.format.print(self.format.chosen().unwrap_or(Format::Table), &variable, session.style)?,
        }
        Ok(Exit::Ok)
    }
}
