//! Waits for the end of containers: `compose wait`, and `up` without `-d`.

use std::time::Duration;

use anyhow::bail;
use clap::Args;

use super::containers::{self, POLL_INTERVAL};
use super::control::{Selected, Selection};
use super::deployed::{DeployedProject, container_name};
use super::service_state::{exit_code, has_ended, task};
use super::{down, logs};
use crate::allocations::tail::From;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};
use crate::wait::retry;
use pannier_wire::types::allocation::AllocationListStub;

/// The number of earlier log lines that `up` shows.
const BACKLOG_LINES: usize = 100;

/// The time that the last lines of ended containers get to arrive.
const LAST_OUTPUT: Duration = Duration::from_millis(500);

/// When `up` stops the project and ends.
pub enum Ending {
    /// All containers have ended by themselves.
    All,
    FirstExit,
    FirstFailure,
}

/// Wait until containers have ended, and exit with the code of the last one
#[derive(Args)]
#[command(mut_arg("services", |services| services.required(true)), after_help = "Examples:\n  pannier compose wait tests")]
pub struct WaitArgs {
    /// Then stop the project, like `down`
    #[arg(long)]
    down_project: bool,
    #[command(flatten)]
    selection: Selection,
}

fn outcome(row: Option<&AllocationListStub>) -> Exit {
    Exit::OfCommand(row.and_then(exit_code).map_or(Exit::ERROR, |code| u8::try_from(code).unwrap_or(u8::MAX)))
}

impl WaitArgs {
    pub async fn run(self) -> Outcome {
        let Selected { session, project, containers, .. } = self.selection.find().await?;
        if containers.is_empty() {
            bail!("{} has no container; `pannier compose up` starts it", self.selection.services.join(", "));
        }
        let mut last = None;
        for row in &containers {
            let restarts = |row: &AllocationListStub| task(row).map_or(0, |task| task.restarts);
            // A container that has crashed is restarted at once.
            let has_exited = |now: &AllocationListStub| {
                has_ended(now) || (exit_code(now).is_some() && (restarts(now) > restarts(row) || is_between_runs(now)))
            };
            let mut now = row.clone();
            while !has_exited(&now) {
                tokio::time::sleep(POLL_INTERVAL).await;
                now = containers::refreshed(&session.client, row).await?;
            }
            print(&format!("container {:?} exited with status code {}", now.id, exit_code(&now).unwrap_or(1)))?;
            last = Some(now);
        }
        if self.down_project {
            Box::pin(down::stop(&session.client, &project, None)).await?;
        }
        Ok(outcome(last.as_ref()))
    }
}

fn is_between_runs(row: &AllocationListStub) -> bool {
    task(row).is_some_and(|task| task.state == pannier_wire::types::status::TaskRunState::Pending)
}

/// Prints the logs of `services` until their `ending`. `code_from` is the service whose exit code the command takes.
pub async fn follow(session: &Session, project: &DeployedProject, services: &[String], ending: Ending, code_from: Option<&str>) -> Outcome {
    let client = &session.client;
    let watch = async {
        loop {
            let rows = retry(|| project.containers(client, services)).await?;
            // The end of a migration is no reason to stop.
            let is_step = |row: &AllocationListStub| project.is_step(&row.task_group);
            let has_failed = |row: &&AllocationListStub| has_ended(row) && exit_code(row) != Some(0);
            let first = match ending {
                Ending::All => None,
                Ending::FirstExit => rows
                    .iter()
                    .find(|row| has_failed(row) || (has_ended(row) && (!is_step(row) || code_from == Some(row.task_group.as_str())))),
                Ending::FirstFailure => rows.iter().find(has_failed),
            };
            if let Some(first) = first {
                note(&format!("{} has ended; stopping the others.", container_name(first)));
                containers::stop_in_order(client, project, &rows, None).await?;
                let stopped = project.containers(client, services).await?;
                return anyhow::Ok(outcome(code_from.map_or(Some(first), |name| stopped.iter().find(|row| row.task_group == name))));
            }
            if rows.iter().all(has_ended) {
                return Ok(Exit::Ok);
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    };
    let mut printing = Box::pin(logs::follow(session, project, services, From::LastLines(BACKLOG_LINES)));
    let mut watch = Box::pin(watch);
    let ended = tokio::select! {
        ended = &mut watch => ended,
        printed = &mut printing => return match printed {
            Ok(()) => watch.await,
            Err(error) => Err(error),
        },
    };
    let _ = tokio::time::timeout(LAST_OUTPUT, printing).await;
    ended
}
