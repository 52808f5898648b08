//! `compose exec`: run a command in the container of a service.

use anyhow::Context as _;
use clap::Args;

use super::ProjectFlags;
use super::deployed::{DeployedProject, is_running, number};
use super::service_state::is_paused;
use super::streams::StreamFlags;
use crate::allocations::exec::attach;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::local_view::Scope;
use crate::sites::choice::Place;
use pannier_client::Client;
use pannier_model::project::Defaults;
use pannier_util::builtin::{Adjusted, DETACHED};
use pannier_wire::types::allocation::AllocationListStub;

/// Run a command in the container of a service
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose exec db psql -U postgres
  pannier compose exec -T db pg_dump -U postgres > dump.sql
  pannier compose exec -u www-data -w /var/www -e DEBUG=1 web php occ status
  pannier compose exec --site shop-17 till sh

The exit code is that of the command.")]
pub struct ExecArgs {
    /// The service
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The program in the container, and its arguments
    #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true)]
    command: Vec<String>,
    /// Run as this user
    #[arg(short = 'u', long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Run in this directory
    #[arg(short = 'w', long, value_name = "DIRECTORY")]
    workdir: Option<String>,
    /// Set a variable; a name alone takes the value of the shell; may be given several times
    #[arg(short = 'e', long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<(String, Option<String>)>,
    /// Let the command run in the background, and discard its output
    #[arg(short = 'd', long)]
    detach: bool,
    /// The number of the container, if the service has several [default: the first one that runs]
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    streams: StreamFlags,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

/// The value is `None` for a name that the shell does not have.
pub fn parse_variable(text: &str) -> Result<(String, Option<String>), String> {
    match text.split_once('=') {
        Some(("", _)) => Err("expected NAME=VALUE or NAME".to_owned()),
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
        None => Ok((text.to_owned(), std::env::var(text).ok())),
    }
}

/// The running containers of a service, or the one with this number. There is at least one.
pub async fn running(
    client: &Client,
    project: &str,
    service: &str,
    index: Option<u32>,
    place: &Place,
) -> anyhow::Result<Vec<AllocationListStub>> {
    let project = DeployedProject::require(client, project, &[service.to_owned()]).await?;
    running_in(client, &project, service, index, place).await
}

async fn running_in(
    client: &Client,
    project: &DeployedProject,
    service: &str,
    index: Option<u32>,
    place: &Place,
) -> anyhow::Result<Vec<AllocationListStub>> {
    let mut rows = project.containers(client, &[service.to_owned()]).await?;
    let chosen = place.keep_reachable(client, &mut rows).await?;
    if project.is_at_sites() {
        chosen.require_one_box()?;
    }
    rows.retain(|row| is_running(row) && index.is_none_or(|index| index == number(row)));
    let first = rows.first().with_context(|| {
        let which = index.map(|index| format!(" number {index}")).unwrap_or_default();
        format!("service {service:?} has no running container{which}{}; `pannier compose ps -a` lists them", chosen.describe())
    })?;
    anyhow::ensure!(!is_paused(first), "service {service:?} is paused; `pannier compose unpause {service}` lets it go on");
    Ok(rows)
}

impl ExecArgs {
    pub async fn run(self) -> Outcome {
        let name = self.project.bare_name()?;
        let client = Box::pin(self.connection.open()?.or_local_view(Scope::Overview)).await.client;
        let project = DeployedProject::require(&client, &name, std::slice::from_ref(&self.service)).await?;
        let rows = running_in(&client, &project, &self.service, self.index, &self.place).await?;
        let has_terminal = !self.detach && self.streams.has_terminal();
        let is_interactive = !self.detach && self.streams.is_interactive();
        let env = self.env.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        let mut adjusted = Adjusted { user: self.user, work_dir: self.workdir, env, command: self.command };
        let has_docker_defaults = project.job(&rows[0].job_id).is_some_and(|job| Defaults::of_job(&job.model).is_docker());
        if has_docker_defaults && !self.detach {
            // The node removes this variable, and lets the command's background processes go on.
            adjusted.env.insert(DETACHED.to_owned(), String::new());
        }
        let mut command = adjusted.to_command();
        if self.detach {
            command.insert(0, DETACHED.to_owned());
        }
        let (inputs, outputs) = client.exec(&rows[0].id, &self.service, &command, has_terminal).await?;
        attach(inputs, outputs, is_interactive, has_terminal, None).await
    }
}
