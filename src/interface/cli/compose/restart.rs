//! `compose restart`: restart containers in place.

use std::time::Duration;

use anyhow::bail;
use clap::Args;

use super::ProjectFlags;
use super::deployed::{DeployedProject, container_name, is_running, items};
use super::service_state::task;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::restart::{is_serving_replica, until_healthy};
use crate::output::print;
use pannier_wire::types::allocation::AllocationRestartRequest;
use pannier_wire::types::status::TaskRunState;

const WAIT: Duration = Duration::from_secs(30);

/// Restart running containers; `up` applies changes of the file
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier compose restart
  pannier compose restart web")]
pub struct RestartArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

impl RestartArgs {
    pub async fn run(self) -> Outcome {
        let (name, _) = self.project.name()?;
        let client = self.connection.open()?.client;
        let project = DeployedProject::require(&client, &name, &self.services).await?;
        let mut rows = project.containers(&client, &self.services).await?;
        rows.retain(is_running);
        let idle = self.services.iter().find(|service| rows.iter().all(|row| row.task_group != **service));
        if let Some(idle) = idle.or(rows.is_empty().then_some(&name)) {
            let mut groups = project.jobs.iter().flat_map(|job| items(job.json(), "TaskGroups"));
            if groups.any(|group| group["Name"] == idle.as_str() && group["RunOnce"] == true) {
                bail!(
                    "{idle:?} runs once for each version of the project. If it has failed, `pannier compose up` runs it again. \
                     Otherwise, first change the service, for example a value in its `environment`"
                );
            }
            bail!("{idle:?} has no running container; `pannier compose up` starts it");
        }
        for row in &rows {
            let before = task(row).map_or(0, |task| task.restarts);
            let was_serving = is_serving_replica(&client, row, &rows).await;
            client.restart_allocation(&row.id, &AllocationRestartRequest::default()).await?;
            let mut index = 0;
            loop {
                let now = client.await_allocation(&row.id, index, WAIT).await?;
                let task = now.value.task_states.get(&row.task_group);
                let restarts = task.map_or(0, |task| task.restarts);
                if restarts > before && task.is_some_and(|task| task.state == TaskRunState::Running) {
                    break;
                }
                if restarts > before + 1 || now.value.client_status.is_terminal() {
                    bail!("{} does not start again; `pannier compose logs {}` shows its output", container_name(row), row.task_group);
                }
                index = now.index;
            }
            if was_serving {
                until_healthy(&client, &row.id, Duration::ZERO).await?;
            }
            print(&format!("Restarted {}", container_name(row)))?;
        }
        Ok(Exit::Ok)
    }
}
