//! `compose exec`: run a command in the container of a service.

use std::io::{self, IsTerminal as _};

use anyhow::Context as _;
use clap::Args;

use super::ProjectFlags;
use super::deployed::{DeployedProject, is_running, number};
use crate::allocations::exec::attach;
use crate::connection::Connection;
use crate::exit::Outcome;

/// Run a command in the container of a service
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose exec db psql -U postgres
  pannier compose exec -T db pg_dump -U postgres > dump.sql

The exit code is that of the command.")]
pub struct ExecArgs {
    /// The service
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The program in the container, and its arguments
    #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true)]
    command: Vec<String>,
    /// Allocate no terminal; the default outside of a terminal
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// The number of the container, if the service has several [default: the first one that runs]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Accepted for compatibility: standard input is always passed on
    #[arg(short = 'i', long, hide = true)]
    interactive: bool,
    /// Accepted for compatibility: the default in a terminal
    #[arg(short = 't', long, hide = true)]
    tty: bool,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl ExecArgs {
    pub async fn run(self) -> Outcome {
        let (name, _) = self.project.name()?;
        let client = self.connection.open()?.client;
        let services = std::slice::from_ref(&self.service);
        let rows = DeployedProject::require(&client, &name, services).await?.containers(&client, services).await?;
        let row = rows.iter().find(|row| is_running(row) && self.index.is_none_or(|index| index == number(row))).with_context(|| {
            let which = self.index.map(|index| format!(" number {index}")).unwrap_or_default();
            format!("service {:?} has no running container{which}; `pannier compose ps -a` lists them", self.service)
        })?;
        let has_terminal = !self.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal();
        let (inputs, outputs) = client.exec(&row.id, &self.service, &self.command, has_terminal).await?;
        attach(inputs, outputs, true, has_terminal, None).await
    }
}
