//! Waits for the end of containers: `compose wait`, and `up` without `-d`.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::Args;
use futures_util::future::{FutureExt as _, try_join_all};

use super::containers::{self, POLL_INTERVAL};
use super::control::{Selected, Selection};
use super::deployed::{self, DeployedProject, StoredJob, container_name, number};
use super::down;
use super::log_follower::{Backlog, LogFollower};
use super::logs::Layout;
use super::names::log_name;
use super::service_state::{exit_code, has_ended, task};
use crate::allocations::tail::From;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};
use crate::sites::choice::Chosen;
use crate::wait::retry;
use pannier_client::Client;
use pannier_compose::Project;
use pannier_util::clock::Timestamp;
use pannier_wire::types::allocation::{AllocationListStub, ControlAction};
use pannier_wire::types::status::DesiredStatus;

/// The number of lines that `up` shows of a container that it has not started.
const BACKLOG_LINES: usize = 100;

#[derive(Args)]
pub struct OutputFlags {
    /// Show only the output of this service; may be given several times
    #[arg(long, value_name = "SERVICE")]
    attach: Vec<String>,
    /// Do not show the output of this service; may be given several times
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Also show the output of the services that the named ones depend on
    #[arg(long, conflicts_with = "attach")]
    attach_dependencies: bool,
    /// Do not print the container's name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Print the time of each line
    #[arg(long)]
    timestamps: bool,
}

impl OutputFlags {
    /// The services that the flags need in the selection.
    pub fn named_services<'a>(&'a self, project: &'a Project) -> impl Iterator<Item = &'a String> {
        self.attach.iter().chain(self.no_attach.iter().filter(|name| !project.inactive_services.contains(name)))
    }

    /// The services whose output is shown. `selected` has the `named` ones and their dependencies.
    pub fn shown(&self, selected: &[String], named: &[String]) -> Vec<String> {
        let by_default = if self.attach_dependencies { selected } else { named };
        let chosen = if self.attach.is_empty() { by_default } else { &self.attach };
        chosen.iter().filter(|service| !self.no_attach.contains(service)).cloned().collect()
    }

    pub fn layout(&self) -> Layout {
        Layout { has_names: !self.no_log_prefix, has_times: self.timestamps }
    }
}

/// `up` in the foreground.
pub struct Attachment<'a> {
    pub session: &'a Session,
    pub project: &'a DeployedProject,
    /// The command ends with these, and stops them.
    pub services: &'a [String],
    pub shown: Vec<String>,
    pub layout: Layout,
    pub stop_timeout: Option<u32>,
}

/// When `up` stops the project and ends.
pub enum Ending {
    /// All containers have ended by themselves.
    All,
    FirstExit,
    FirstFailure,
    /// A change of a watched file may start a container again.
    Never,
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

/// Selects all that a container has written since `up` has started it. `earlier` are the containers before `up`.
fn backlog(container: &AllocationListStub, earlier: &[AllocationListStub]) -> Backlog {
    let Some(before) = earlier.iter().find(|other| other.id == container.id).and_then(task) else { return Backlog::Tail(From::Start) };
    if task(container).is_some_and(|now| now.started_at == before.started_at) {
        return Backlog::Tail(From::LastLines(BACKLOG_LINES));
    }
    match before.events.iter().rfind(|event| event.r#type == pannier_model::event_kind::TERMINATED) {
        Some(end) => Backlog::After(Timestamp(end.time)),
        None => Backlog::Tail(From::Start),
    }
}

impl Attachment<'_> {
    /// Prints the logs until the `ending`. `code_from` is the service whose exit code the command takes. `earlier` are the containers
    /// before `up`.
    pub async fn follow(&self, ending: Ending, code_from: Option<&str>, earlier: &[AllocationListStub]) -> Outcome {
        let mut reported = ExitReports::of(earlier);
        let waiting = Box::pin(self.wait(ending, code_from, &mut reported));
        let exit = self.print_during(|container| backlog(container, earlier), waiting).await?;
        reported.print(self.project, &self.containers().await?)?;
        Ok(exit)
    }

    /// Stops the services, and prints their last output.
    pub async fn stop(&self) -> anyhow::Result<()> {
        note("\nStopping the services. Another Ctrl-C kills them.");
        let client = &self.session.client;
        let rows = retry(|| self.project.existing(client, self.services)).await?;
        let stopping = Box::pin(containers::stop_in_order(client, self.project, &rows, self.stop_timeout));
        // The services also stop if their output cannot be printed, as when Ctrl-C has ended a pipe.
        let (stopped_sender, stopped) = tokio::sync::oneshot::channel::<()>();
        let printing = self.print_during(|_| Backlog::Tail(From::LastLines(0)), Box::pin(stopped.map(anyhow::Ok)));
        let stopping = async {
            let result = stopping.await;
            drop(stopped_sender);
            result
        };
        let (result, printed) = tokio::join!(stopping, Box::pin(printing));
        result?;
        printed.map(drop)?;
        ExitReports::of(&rows).print(self.project, &self.containers().await?)
    }

    pub async fn kill(&self) -> anyhow::Result<()> {
        let rows = self.containers().await?;
        let running = rows.iter().filter(|row| !has_ended(row));
        try_join_all(running.map(|row| containers::control(&self.session.client, row, ControlAction::Stop, Some(0)))).await?;
        Ok(())
    }

    async fn containers(&self) -> anyhow::Result<Vec<AllocationListStub>> {
        Ok(retry(|| self.project.containers(&self.session.client, self.services)).await?)
    }

    async fn print_during<T>(
        &self,
        backlog: impl Fn(&AllocationListStub) -> Backlog,
        work: impl Future<Output = anyhow::Result<T>> + Unpin,
    ) -> anyhow::Result<T> {
        if self.shown.is_empty() {
            return work.await;
        }
        let Self { session, project, layout, .. } = *self;
        Box::pin(
            LogFollower { session, project, services: &self.shown, index: None, chosen: &Chosen::default(), layout }.until(backlog, work),
        )
        .await
    }

    async fn wait(&self, ending: Ending, code_from: Option<&str>, reported: &mut ExitReports) -> Outcome {
        let mut previous = Vec::new();
        loop {
            // An exit is reported one round later, so that the container's last output comes first.
            reported.print(self.project, &previous)?;
            let rows = self.containers().await?;
            // The end of a migration is no reason to stop.
            let is_step = |row: &AllocationListStub| self.project.is_step(&row.task_group);
            let has_failed = |row: &&AllocationListStub| has_ended(row) && exit_code(row) != Some(0);
            let first = match ending {
                Ending::All | Ending::Never => None,
                Ending::FirstExit => rows
                    .iter()
                    .find(|row| has_failed(row) || (has_ended(row) && (!is_step(row) || code_from == Some(row.task_group.as_str())))),
                Ending::FirstFailure => rows.iter().find(has_failed),
            };
            if let Some(first) = first {
                note(&format!("{} has ended; stopping the others.", container_name(first)));
                containers::stop_in_order(&self.session.client, self.project, &rows, self.stop_timeout).await?;
                let stopped = self.containers().await?;
                return Ok(outcome(code_from.map_or(Some(first), |name| stopped.iter().find(|row| row.task_group == name))));
            }
            if !matches!(ending, Ending::Never) && have_finished(&self.session.client, self.project, &rows).await {
                return Ok(Exit::Ok);
            }
            previous = rows;
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    }
}

/// The exits that need no report, each as the container and the time of its end.
struct ExitReports(BTreeSet<(String, i64)>);

impl ExitReports {
    /// Leaves out the exits that these containers have had.
    fn of(containers: &[AllocationListStub]) -> Self {
        Self(containers.iter().filter_map(last_exit).collect())
    }

    fn print(&mut self, project: &DeployedProject, containers: &[AllocationListStub]) -> anyhow::Result<()> {
        for row in containers.iter().filter(|row| last_exit(row).is_some_and(|exit| self.0.insert(exit))) {
            let name = log_name(project, &row.task_group, number(row), &row.site, &row.node_name);
            let sequel = if has_ended(row) { "" } else { " (restarting)" };
            print(&format!("{name} exited with code {}{sequel}", exit_code(row).unwrap_or_default()))?;
        }
        Ok(())
    }
}

fn last_exit(row: &AllocationListStub) -> Option<(String, i64)> {
    let end = task(row)?.events.iter().rfind(|event| event.r#type == pannier_model::event_kind::TERMINATED)?;
    Some((row.id.clone(), end.time))
}

/// Whether all these containers have ended for good. The cluster replaces those that an update or a move has stopped.
pub async fn have_finished(client: &Client, project: &DeployedProject, containers: &[AllocationListStub]) -> bool {
    if !containers.iter().all(has_ended) {
        return false;
    }
    let is_replaced = |row: &&AllocationListStub| row.desired_status != DesiredStatus::Run && !project.is_step(&row.task_group);
    for row in containers.iter().filter(is_replaced) {
        let has_service = |job: &StoredJob| !job.stop && job.model.group(&row.task_group).is_some_and(|group| group.count > 0);
        if deployed::stored_job(client, &row.job_id).await.ok().is_none_or(|job| job.as_ref().is_some_and(has_service)) {
            return false;
        }
    }
    true
}
