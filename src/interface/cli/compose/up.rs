//! `compose up`: start or update a project.

use std::time::Duration;

use clap::Args;

use super::build::BuildFlags;
use super::deployed::DeployedProject;
use super::interrupts::Interrupts;
use super::progress::Goal;
use super::{ProjectFlags, logs, ps, submit};
use crate::allocations::tail::From;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::ingress;
use crate::output::{note, print, print_json};
use crate::table::Table;
use pannier_compose::Project;

/// The number of earlier log lines that `up` shows without `-d`.
const BACKLOG_LINES: usize = 100;

/// Start the services of a Compose file, or update those that have changed
#[derive(Args)]
#[command(after_help = "\
The command waits until all services have started, and prints their addresses. Without -d, it then follows their logs.
If a service fails to start, or at Ctrl-C before all have started, the cluster goes back to what it ran before.
Volumes are kept. Later, Ctrl-C ends only the command: the services run until `pannier compose down`.

Examples:
  pannier compose up
  pannier compose up -d --wait
  pannier compose -f compose.yaml -f production.yaml -p shop up -d")]
pub struct UpArgs {
    /// Services to start although their profiles are not active; the rest of the project starts, too
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Return when the services have started, instead of following their logs
    #[arg(short = 'd', long)]
    detach: bool,
    /// Wait until all services are healthy; implies -d
    #[arg(long)]
    wait: bool,
    /// Fail if the services are not ready after this time
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Leave the project as it is if a service fails, to examine it
    #[arg(long)]
    no_rollback: bool,
    /// Accepted for compatibility: services that are no longer in the file are always removed
    #[arg(long, hide = true)]
    remove_orphans: bool,
    /// Print the containers as JSON, like `ps`; implies -d
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    images: BuildFlags,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl UpArgs {
    pub async fn run(self) -> Outcome {
        let project = self.project.load_with(&self.services)?;
        if let Some(unknown) = self.services.iter().find(|name| project.service(name).is_none()) {
            anyhow::bail!("project {:?} has no service {unknown:?}", project.name);
        }
        if !self.services.is_empty() && self.services.len() < project.services.len() {
            note("A project is one job, so all of its services start.");
        }
        let session = self.connection.open()?;
        let mut interrupts = Interrupts::listen()?;
        if interrupts.until_first(Box::pin(self.images.provide_images(&session, &project))).await.transpose()?.is_none() {
            return Ok(Exit::Interrupted);
        }
        let timeout = self.wait_timeout.filter(|seconds| *seconds > 0).map(Duration::from_secs);
        let goal = Goal { needs_health: self.wait, timeout };
        match Box::pin(submit::deploy_until(&session, &project, goal, !self.no_rollback, &mut interrupts)).await? {
            Exit::Ok => interrupts.until_first(Box::pin(self.show(&session, &project))).await.unwrap_or(Ok(Exit::Interrupted)),
            other => Ok(other),
        }
    }

    async fn show(&self, session: &Session, project: &Project) -> Outcome {
        let deployed = DeployedProject::find(&session.client, &project.name).await?;
        let containers = ps::containers(&session.client, &deployed, &[]).await?;
        if self.json {
            print_json(&containers)?;
            return Ok(Exit::Ok);
        }
        print_addresses(session, project, &deployed, &containers).await?;
        if !self.detach && !self.wait {
            note("\nFollowing the logs. After Ctrl-C the services go on; `pannier compose down` stops them.");
            logs::follow(session, &deployed, &[], From::LastLines(BACKLOG_LINES)).await?;
        }
        Ok(Exit::Ok)
    }
}

async fn print_addresses(
    session: &Session,
    project: &Project,
    deployed: &DeployedProject,
    containers: &[ps::Container],
) -> anyhow::Result<()> {
    let mut table = Table::new(["Service", "Address", "Container Port"]);
    for container in containers {
        for port in &container.publishers {
            table.row([container.service.as_str().into(), port.address().as_str().into(), port.target_port.to_string().as_str().into()]);
        }
    }
    print(&format!("Project {:?} is up.", project.name))?;
    if !table.is_empty() {
        print(&format!("\n{}", table.render(session.style)))?;
    }
    for job in deployed.jobs.iter().filter(|job| !job.stop && job.has_ingress()) {
        match session.client.ingress_routes(&job.id).await {
            Ok(routes) if routes.is_empty() => {}
            Ok(routes) => print(&format!("\n{}", ingress::render(&routes, session.style)))?,
            Err(error) => note(&format!("The routes of the project cannot be shown: {error}")),
        }
    }
    Ok(())
}
