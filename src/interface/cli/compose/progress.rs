//! Follows submitted jobs, and prints each change of a service until all have reached the goal or one has failed.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::deployed::{container_name, is_running, items, name_of, number};
use super::logs;
use super::service_state::{Health, State, States, failures_in_a_row, is_stopped, task};
use crate::connection::Session;
use crate::jobs::failures;
use crate::output::note;
use crate::progress::{evaluation_ended, is_unplaced};
use crate::style::{Paint, printable};
use crate::wait::changes::Changes;
use crate::wait::retry;
use pannier_client::{Client, ClientError, VolumeQuery};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::Deployment;
use pannier_wire::types::job_fields::JobDocument;
use pannier_wire::types::status::{ClientStatus, DeploymentStatus, DesiredStatus, JobType, StepState};
use pannier_wire::types::volume::HostVolume;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A place may become free at any moment, as when another job is stopping.
const PLACEMENT_PATIENCE: Duration = Duration::from_secs(3);

/// A service that is awaited has failed when it has crashed this often in a row.
const MAX_FAILURES: u64 = 3;

/// A container without a health check counts as healthy when it has run for this time. One that crashes at once also runs for a moment.
const STEADY_AFTER: Duration = Duration::from_millis(500);

/// How long a previous version must stay up after its start.
const RESTORE_WATCH: Duration = Duration::from_millis(1500);

/// It is watched for at most this long while its health check has not passed.
const RESTORE_CHECK_WATCH: Duration = Duration::from_secs(12);

/// The number of log lines in an error.
const LAST_LINES: usize = 15;

#[derive(Clone, Copy)]
pub struct Goal {
    /// Whether all services must be healthy. Otherwise they must have started.
    pub needs_health: bool,
    pub timeout: Option<Duration>,
}

impl Goal {
    pub const STARTED: Self = Self { needs_health: false, timeout: None };
}

/// What a command waits for in one service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Started,
    Healthy,
    Succeeded,
}

#[derive(Clone)]
pub struct SubmittedJob {
    pub job: JobDocument,
    pub evaluation: String,
    /// `None`: all services must have started.
    pub awaited: Option<BTreeMap<String, Need>>,
}

/// Why a service has no container of the submitted version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The scheduler has not seen the version yet, or the cluster has left it. Nothing is printed.
    Undecided,
    Waiting,
    /// A container of an earlier version runs.
    Outdated,
    /// The same, but it is stopped.
    OutdatedAndStopped,
    /// It runs, and a node downloads the new image.
    Downloading,
    /// A step that has succeeded earlier.
    HasRun,
}

/// One container, or a service that lacks containers.
struct Entry {
    name: String,
    service: String,
    need: Need,
    is_step: bool,
    container: Option<(AllocationListStub, State)>,
    absence: Option<Absence>,
    /// The services that it depends on.
    dependencies: Vec<String>,
    /// Whether its verdict is "failed", or a running deployment still waits for its health.
    is_unconfirmed: bool,
}

impl Entry {
    fn has_run_before(&self) -> bool {
        self.absence == Some(Absence::HasRun)
    }

    fn has_started(&self) -> bool {
        let has_started = |state: &State| matches!(state, State::Running(_) | State::Paused | State::Restarting(_) | State::Exited(_));
        self.has_run_before() || self.has_crashed() || self.container.as_ref().is_some_and(|(_, state)| has_started(state))
    }

    /// Whether it has run, and its restart policy leaves it ended. As in Docker, that only fails a command that waits for its health.
    fn has_crashed(&self) -> bool {
        let has_failed = |row: &AllocationListStub| row.client_status == ClientStatus::Failed && super::service_state::has_run(row);
        // The old version runs on beside a canary, so its failure is that of the update.
        let is_canary = |row: &AllocationListStub| row.deployment_status.as_ref().is_some_and(|status| status.canary);
        !self.is_step && self.container.as_ref().is_some_and(|(row, _)| has_failed(row) && !is_canary(row))
    }

    fn is_ready(&self) -> bool {
        match self.need {
            Need::Started => self.has_started(),
            Need::Healthy => self.is_healthy(),
            Need::Succeeded => self.has_run_before() || matches!(self.container, Some((_, State::Exited(_)))),
        }
    }

    fn is_healthy(&self) -> bool {
        let is_well = |state: &State| matches!(state, State::Running(Health::Unchecked | Health::Healthy) | State::Exited(_));
        self.has_run_before() || (!self.is_unconfirmed && self.container.as_ref().is_some_and(|(_, state)| is_well(state)))
    }

    /// The container and its number of restarts, if only its running shows its health.
    fn unchecked_run(&self) -> Option<(String, u64)> {
        let (row, state) = self.container.as_ref().filter(|_| self.need == Need::Healthy)?;
        (*state == State::Running(Health::Unchecked)).then(|| (row.id.clone(), task(row).map_or(0, |task| task.restarts)))
    }

    /// Whether it stands for old replicas that are replaced only when the new replica `other` is healthy.
    fn follows(&self, other: &Self) -> bool {
        matches!(self.absence, Some(Absence::Outdated | Absence::OutdatedAndStopped))
            && self.service == other.service
            && other.container.is_some()
    }

    fn text(&self) -> String {
        let waiting = match self.absence {
            Some(Absence::Outdated) => "running, not updated yet",
            Some(Absence::OutdatedAndStopped) => "stopped, not updated yet",
            Some(Absence::Downloading) => "running, downloading the new image",
            _ => "waiting",
        };
        match &self.container {
            Some((_, state)) => state.to_string(),
            None if self.has_run_before() => "has run before".to_owned(),
            None if self.dependencies.is_empty() => waiting.to_owned(),
            None => format!("{waiting} (depends on {})", self.dependencies.join(", ")),
        }
    }

    /// `is_awaited`: whether `up` cannot end before this container is healthy.
    fn failure(&self, is_awaited: bool) -> Option<String> {
        let (row, state) = self.container.as_ref()?;
        let failures = failures_in_a_row(row);
        match state {
            State::Failed(reason) if is_awaited || !self.has_crashed() => Some(format!("has failed: {reason}")),
            State::Exited(code)
                if is_awaited && !self.is_step && row.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(false)) =>
            {
                Some(format!("has ended with exit code {code} before it was healthy"))
            }
            // The first attempt can fail for a port that its predecessor is giving up.
            State::CannotStart(reason) if failures > 1 => Some(format!("cannot start: {reason}")),
            State::Restarting(reason) if is_awaited && failures >= MAX_FAILURES => Some(format!("ends again and again: {reason}")),
            State::Running(Health::Unhealthy(output)) if is_awaited && output.is_empty() => Some("is unhealthy".to_owned()),
            State::Running(Health::Unhealthy(output)) if is_awaited => Some(format!("is unhealthy; its check says: {output}")),
            _ => None,
        }
    }
}

#[derive(Default)]
struct Snapshot {
    entries: Vec<Entry>,
    /// It has failed or was cancelled.
    ended_deployment: Option<Deployment>,
    /// Why services have no place.
    unplaced: Option<String>,
}

/// Returns why the goal is not reached, if so.
///
/// # Errors
/// When the agent cannot be asked.
pub async fn follow(session: &Session, jobs: &[SubmittedJob], goal: Goal) -> anyhow::Result<Option<String>> {
    let began = Instant::now();
    let mut placed_at = began;
    let mut shown: BTreeMap<String, String> = BTreeMap::new();
    let mut steady_at: BTreeMap<(String, u64), Instant> = BTreeMap::new();
    let (states, mut changes) = (States::default(), Changes::new(POLL_INTERVAL));
    loop {
        let Snapshot { entries, ended_deployment, unplaced } = retry(|| snapshot(&session.client, jobs, goal, &states)).await?;
        for run in entries.iter().filter_map(Entry::unchecked_run) {
            let was_running = shown.is_empty() && run.1 == 0 && entries.iter().all(Entry::is_ready);
            steady_at.entry(run).or_insert_with(|| if was_running { began } else { Instant::now() + STEADY_AFTER });
        }
        let width = entries.iter().map(|entry| entry.name.len()).max().unwrap_or(0);
        for entry in entries.iter().filter(|entry| entry.absence != Some(Absence::Undecided)) {
            let text = printable(&entry.text());
            let key = entry.container.as_ref().map_or(&entry.name, |(row, _)| &row.id);
            if shown.insert(key.clone(), text.clone()).as_ref() != Some(&text) {
                let text = session.style.paint(if entry.is_healthy() { Paint::Good } else { Paint::Waiting }, &text);
                note(&format!("{:>6.1}s  {:width$}  {text}", began.elapsed().as_secs_f64(), entry.name));
            }
        }
        // A service may crash until the others run, so its health counts only then, or if another one waits for it.
        let have_all_started = entries.iter().all(|entry| entry.has_started() || entries.iter().any(|other| entry.follows(other)));
        let absent: Vec<&Entry> = entries.iter().filter(|entry| entry.container.is_none()).collect();
        for entry in &entries {
            let is_dependency = absent.iter().any(|other| !other.has_run_before() && other.dependencies.contains(&entry.service));
            let needs_health = entry.need != Need::Started || absent.iter().any(|other| other.follows(entry));
            let is_awaited = is_dependency || (needs_health && have_all_started);
            if let Some(((row, _), failure)) = entry.container.as_ref().zip(entry.failure(is_awaited)) {
                let lines = logs::last_lines(&session.client, row, LAST_LINES).await;
                return Ok(Some(format!("service {:?} {}{lines}", entry.service, printable(&failure))));
            }
        }
        if let Some(Deployment { job_id, status, status_description, .. }) = ended_deployment {
            let text = format!("the deployment has ended: {status_description}; `pannier job status {job_id}` says more");
            // Someone else has changed or stopped the job, and that must not be undone.
            anyhow::ensure!(status == DeploymentStatus::Failed, text);
            return Ok(Some(text));
        }
        let is_open = |entry: &&Entry| !entry.is_ready() || entry.unchecked_run().is_some_and(|run| Instant::now() < steady_at[&run]);
        let open: Vec<String> = entries.iter().filter(is_open).map(|entry| format!("{} is {}", entry.name, entry.text())).collect();
        if open.is_empty() {
            return Ok(None);
        }
        if let Some(timeout) = goal.timeout.filter(|timeout| began.elapsed() >= *timeout) {
            return Ok(Some(format!("the project is not ready after {} s: {}", timeout.as_secs(), printable(&open.join(", ")))));
        }
        match unplaced {
            Some(reasons) if placed_at.elapsed() >= PLACEMENT_PATIENCE => {
                return Ok(Some(format!("no node can run the project\n{reasons}")));
            }
            Some(_) => {}
            None => placed_at = Instant::now(),
        }
        changes.pause(&session.client, jobs.first().map_or("", |submitted| &submitted.job.id)).await;
    }
}

/// The state of a previous version after a rollback. Each text names a container and its state.
pub enum Restored {
    Runs,
    /// A health check has failed, or has not passed yet.
    NotHealthy(String),
    Failed(String),
}

/// Waits until restored `jobs` have started, and watches whether they crash at once or fail their health checks.
pub async fn confirm(session: &Session, jobs: &[SubmittedJob]) -> anyhow::Result<Restored> {
    let goal = Goal::STARTED;
    if let Some(failure) = follow(session, jobs, goal).await? {
        return Ok(Restored::Failed(failure));
    }
    let (started_at, states) = (Instant::now(), States::default());
    let mut notice = Some("Waiting for the health checks of the previous version.");
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let entries = retry(|| snapshot(&session.client, jobs, goal, &states)).await?.entries;
        let find = |is_meant: fn(&State) -> bool| {
            let entry = entries.iter().find(|entry| entry.container.as_ref().is_some_and(|(_, state)| is_meant(state)))?;
            Some(format!("{} is {}", entry.name, printable(&entry.text())))
        };
        if let Some(crash) = find(|state| matches!(state, State::Restarting(_) | State::Failed(_))) {
            return Ok(Restored::Failed(crash));
        }
        if started_at.elapsed() < RESTORE_WATCH {
            continue;
        }
        match find(|state| matches!(state, State::Running(Health::Unhealthy(_) | Health::Starting | Health::Unknown))) {
            None => return Ok(Restored::Runs),
            Some(text) if started_at.elapsed() >= RESTORE_CHECK_WATCH => return Ok(Restored::NotHealthy(text)),
            Some(_) => notice.take().into_iter().for_each(note),
        }
    }
}

/// Waits for the end of the containers from `before` that `jobs` no longer have, because their service is smaller or gone.
pub async fn until_surplus_has_ended(client: &Client, jobs: &[SubmittedJob], before: &[AllocationListStub]) -> Result<(), ClientError> {
    for SubmittedJob { job, evaluation, .. } in jobs {
        let is_surplus = |row: &AllocationListStub| {
            let group = items(job.json(), "TaskGroups").iter().find(|group| name_of(group) == row.task_group);
            let count = group.map_or(0, |group| group["Count"].as_u64().unwrap_or(1));
            let is_live = matches!(row.client_status, ClientStatus::Pending | ClientStatus::Running);
            row.job_id == job.id && is_live && u64::from(number(row)) > count
        };
        if !before.iter().any(is_surplus) {
            continue;
        }
        let mut changes = Changes::new(POLL_INTERVAL);
        loop {
            let is_decided = retry(|| is_evaluated(client, evaluation)).await?;
            let rows = retry(|| client.job_allocations(&job.id, false)).await?;
            if is_decided && !rows.iter().any(|row| row.desired_status != DesiredStatus::Run && is_surplus(row)) {
                break;
            }
            changes.pause(client, &job.id).await;
        }
    }
    Ok(())
}

async fn is_evaluated(client: &Client, evaluation: &str) -> Result<bool, ClientError> {
    match client.evaluation(evaluation).await {
        Err(error) if error.is_not_found() => Ok(true),
        other => Ok(evaluation_ended(&other?)),
    }
}

async fn snapshot(client: &Client, jobs: &[SubmittedJob], goal: Goal, states: &States) -> Result<Snapshot, ClientError> {
    let mut snapshot = Snapshot::default();
    for SubmittedJob { job, evaluation, awaited } in jobs.iter().filter(|submitted| submitted.job.periodic.is_none()) {
        let is_evaluated = is_evaluated(client, evaluation).await?;
        let steps = client.job_summary(&job.id).await?.steps;
        let deployment = client.job_deployments(&job.id, false).await?.into_iter().find(|deployment| deployment.job_version == job.version);
        let is_deploying = !is_evaluated || deployment.as_ref().is_some_and(|deployment| deployment.status != DeploymentStatus::Successful);
        if let Some(ended) = deployment.clone().filter(|row| matches!(row.status, DeploymentStatus::Failed | DeploymentStatus::Cancelled)) {
            snapshot.ended_deployment = Some(ended);
        }
        let mut rows = client.job_allocations(&job.id, false).await?;
        let is_superseded = snapshot.ended_deployment.is_some() || rows.iter().any(|row| row.job_version > job.version);
        let outdated: Vec<String> =
            rows.iter().filter(|row| row.job_version < job.version && is_running(row)).map(|row| row.task_group.clone()).collect();
        let stopped: Vec<String> =
            rows.iter().filter(|row| row.job_version < job.version && is_stopped(row)).map(|row| row.task_group.clone()).collect();
        rows.retain(|row| row.job_version == job.version && row.next_allocation.is_empty());
        rows.retain(|row| {
            row.desired_status == DesiredStatus::Run || (row.client_status == ClientStatus::Failed && snapshot.ended_deployment.is_some())
        });
        rows.retain(|row| awaited.as_ref().is_none_or(|awaited| awaited.contains_key(&row.task_group)));
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        let mut containers: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (row, state) in states.fetch(client, rows).await {
            containers.entry(row.task_group.clone()).or_default().push((row, state));
        }
        let before = snapshot.entries.len();
        for group in items(job.json(), "TaskGroups") {
            let service = group["Name"].as_str().unwrap_or_default();
            let is_step = group["RunOnce"] == true;
            let need = match awaited.as_ref().map_or(Some(Need::Started), |awaited| awaited.get(service).copied()) {
                None => continue,
                Some(Need::Started) if goal.needs_health => Need::Healthy,
                Some(need) => need,
            };
            let entry = |name: String, container, absence, is_unconfirmed| Entry {
                name,
                service: service.to_owned(),
                need,
                is_step,
                container,
                absence,
                dependencies: dependencies(group),
                is_unconfirmed,
            };
            let mut found = 0;
            for (row, state) in containers.remove(service).unwrap_or_default() {
                let state = state.in_group(group);
                let is_confirmed = row.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(true));
                let is_unconfirmed = !is_step && (row.is_failing() || (is_deploying && !is_confirmed));
                snapshot.entries.push(entry(container_name(&row), Some((row, state)), None, is_unconfirmed));
                found += 1;
            }
            let wanted = if job.r#type == JobType::System { 1 } else { group["Count"].as_u64().unwrap_or(1) };
            let absence = if !is_evaluated || is_superseded {
                Absence::Undecided
            } else if is_step && steps.iter().any(|step| step.group == service && step.state == StepState::Succeeded) {
                Absence::HasRun
            } else if outdated.iter().any(|group| group == service) {
                let downloading = deployment.as_ref().and_then(|row| row.task_groups.get(service)?.downloading_nodes);
                if downloading.is_some() { Absence::Downloading } else { Absence::Outdated }
            } else if stopped.iter().any(|group| group == service) {
                Absence::OutdatedAndStopped
            } else {
                Absence::Waiting
            };
            // The allocation of a finished step may have been collected.
            if found < wanted && (is_deploying || !is_step || absence == Absence::HasRun) {
                snapshot.entries.push(entry(service.to_owned(), None, Some(absence), false));
            }
        }
        if is_evaluated && snapshot.entries[before..].iter().any(|entry| entry.container.is_none() && !entry.has_run_before()) {
            snapshot.unplaced = snapshot.unplaced.or(unplaced(client, &job.id).await?);
        }
    }
    Ok(snapshot)
}

fn dependencies(group: &Value) -> Vec<String> {
    items(group, "DependsOn").iter().filter_map(|dependency| dependency["Name"].as_str()).map(str::to_owned).collect()
}

async fn unplaced(client: &Client, id: &str) -> Result<Option<String>, ClientError> {
    if !client.job_summary(id).await?.condition.unwrap_or_default().problems.iter().any(is_unplaced) {
        return Ok(None);
    }
    let volumes = client.list_volumes(&VolumeQuery { job: id, ..VolumeQuery::default() }).await.unwrap_or_default();
    if volumes.iter().any(HostVolume::awaits_standby) {
        return Ok(None);
    }
    let evaluations = client.job_evaluations(id).await?;
    let newest = evaluations.iter().filter(|row| !row.failed_tg_allocs.is_empty()).max_by_key(|row| row.modify_index);
    Ok(newest.map(|evaluation| failures::render(&evaluation.failed_tg_allocs)))
}
