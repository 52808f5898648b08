//! Follows a job that belongs to no release, such as that of `compose run`: builds the planner's view of it from the routes for jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;

use crate::compose::deployed;
use crate::compose::service_state::{self, Health, State, States, task};
use crate::progress::{evaluation_ended, is_unplaced};
use crate::wait::changes::Changes;
use crate::wait::retry;
use pannier_client::{Client, ClientError, VolumeQuery};
use pannier_model::actor::ActorKind;
use pannier_model::fleet::StageState;
use pannier_model::{DeploymentStatus, Job, JobKey, Text, event_kind};
use pannier_releases::{Check, Container, ContainerState, Deployed, DeployedJob, Rollout, Route, Unplaced};
use pannier_util::clock::{SteadyClock, Timestamp};
use pannier_wire::project;
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::{Deployment, DeploymentState};
use pannier_wire::types::job::JobSummary;
use pannier_wire::types::job_fields::JobDocument;
use pannier_wire::types::project::ProjectStatus;
use pannier_wire::types::status::{self, DesiredStatus, StepState};
use pannier_wire::types::volume::HostVolume;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct JobView {
    client: Client,
    clock: SteadyClock,
    /// Its key is that of the job.
    deployed: Deployed,
    /// The evaluation of the job's last write. It is empty if there is none.
    evaluation: String,
    states: States,
    /// `None` if the next status is due at once.
    changes: Option<Changes>,
}

/// The responses about one job.
struct Responses {
    job: JobDocument,
    is_evaluated: bool,
    summary: JobSummary,
    deployments: Vec<Deployment>,
    rows: Vec<(AllocationListStub, State)>,
    awaits_standby: bool,
}

impl JobView {
    pub fn new(client: &Client, job: &str, evaluation: String) -> Self {
        let key = JobKey::new(client.namespace().unwrap_or("default"), job);
        let deployed = Deployed { key, jobs: Vec::new(), releases: Vec::new(), variables: BTreeMap::new() };
        Self { client: client.clone(), clock: SteadyClock::start(), deployed, evaluation, states: States::default(), changes: None }
    }

    /// Waits a moment for a change. Changes get the time of this machine, because the clocks of the nodes may differ from it.
    pub async fn next_status(&mut self) -> anyhow::Result<ProjectStatus> {
        let id = self.deployed.key.id.clone();
        match &mut self.changes {
            Some(changes) => changes.pause(&self.client, &id).await,
            None => self.changes = Some(Changes::new(POLL_INTERVAL)),
        }
        let responses = retry(|| Box::pin(self.fetch(&id, &self.evaluation))).await?;
        let job = responses.map(|responses| responses.to_job(self.deployed.job(&id), self.clock.now())).transpose()?;
        self.deployed.jobs = Vec::from_iter(job);
        Ok(project::status(&self.deployed))
    }

    async fn fetch(&self, id: &str, evaluation: &str) -> Result<Option<Responses>, ClientError> {
        let client = &self.client;
        let is_evaluated = evaluation.is_empty()
            || match client.evaluation(evaluation).await {
                Err(error) if error.is_not_found() => true,
                other => evaluation_ended(&other?),
            };
        let Some(job) = deployed::job(client, id).await? else { return Ok(None) };
        let summary = client.job_summary(id).await?;
        let deployments = client.job_deployments(id, false).await?;
        let rows = self.states.fetch(client, client.job_allocations(id, false).await?).await;
        let lacks_node = summary.condition.iter().flat_map(|condition| &condition.problems).any(is_unplaced);
        let awaits_standby = lacks_node && awaits_standby(client, id).await;
        Ok(Some(Responses { job, is_evaluated, summary, deployments, rows, awaits_standby }))
    }
}

impl Responses {
    fn to_job(&self, earlier: Option<&DeployedJob>, now: Timestamp) -> anyhow::Result<DeployedJob> {
        let mut versions = earlier.map(|earlier| earlier.versions.clone()).unwrap_or_default();
        let job = match earlier.filter(|earlier| earlier.job.job_modify_index == self.job.job_modify_index) {
            Some(unchanged) => Arc::clone(&unchanged.job),
            None => {
                versions.insert(0, Arc::new(self.model()?));
                Arc::clone(&versions[0])
            }
        };
        let steps = || self.summary.steps.iter();
        let mut deployed = DeployedJob {
            job,
            versions,
            containers: Vec::new(),
            is_evaluated: self.is_evaluated,
            awaits_scheduler: false,
            rollouts: self.deployments.iter().rev().map(|deployment| (deployment.job_version, rollout(deployment))).collect(),
            succeeded_steps: steps().filter(|step| step.state == StepState::Succeeded).map(|step| step.group.as_str().into()).collect(),
            failed_steps: steps().filter(|step| step.is_failure || step.failed > 0).map(|step| step.group.as_str().into()).collect(),
            undone_steps: BTreeSet::new(),
            unplaced: BTreeMap::new(),
            reverted_nodes: None,
        };
        for problem in self.summary.condition.iter().flat_map(|condition| &condition.problems).filter(|problem| is_unplaced(problem)) {
            let since = earlier.and_then(|earlier| earlier.unplaced.get(problem.group.as_str())).map_or(now, |known| known.since);
            let unplaced = Unplaced { cause: problem.message.as_str().into(), since, is_temporary: self.awaits_standby };
            deployed.unplaced.insert(problem.group.as_str().into(), unplaced);
        }
        for (row, state) in &self.rows {
            let mut container = self.container(&deployed.job, row, state, deployed.is_rolling_out(), now)?;
            let mut known = earlier.into_iter().flat_map(|earlier| &earlier.containers);
            if let Some(same) = known.find(|known| known.id == container.id && known.started_at == container.started_at) {
                container.last_start = same.last_start;
                container.last_change = if same.state == container.state { same.last_change } else { now };
            }
            deployed.containers.push(container);
        }
        Ok(deployed)
    }

    fn model(&self) -> anyhow::Result<Job> {
        let document = &self.job;
        let is_revert = document.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::AutoRevert.name());
        Ok(Job {
            stop: document.stop,
            version: document.version,
            job_modify_index: document.job_modify_index,
            submitter: is_revert.then(|| Arc::new(ActorKind::AutoRevert.into())),
            ..deployed::stored_model(document.json())?
        })
    }

    fn container(
        &self,
        job: &Job,
        row: &AllocationListStub,
        state: &State,
        is_rolling_out: bool,
        now: Timestamp,
    ) -> anyhow::Result<Container> {
        let group = job.group(&row.task_group).filter(|_| row.job_version == self.job.version);
        let state = container_state(row, group.into_iter().fold(state.clone(), State::in_group));
        let is_confirmed = !is_rolling_out || row.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(true));
        let events = task(row).into_iter().flat_map(|task| &task.events);
        // A container that was stopped before a move has the last start of its predecessor.
        let predecessors = self.rows.iter().filter(|(other, _)| other.name == row.name && service_state::is_stopped(row));
        Ok(Container {
            id: row.id.parse().ok().with_context(|| format!("{:?} is not the id of an allocation", row.id))?,
            service: row.task_group.as_str().into(),
            index: deployed::number(row) - 1,
            site: None,
            version: row.job_version,
            created_at: Timestamp(row.create_time),
            is_wanted: row.desired_status == DesiredStatus::Run && row.next_allocation.is_empty(),
            is_live: !row.client_status.is_terminal(),
            is_canary: row.deployment_status.as_ref().is_some_and(|status| status.canary),
            is_held: false,
            has_failed_deployment: false,
            is_healthy: matches!(state, ContainerState::Running(Check::None | Check::Passing)) && is_confirmed && !row.is_failing(),
            state,
            failures: u32::try_from(service_state::failures_in_a_row(row)).unwrap_or(u32::MAX),
            started_at: started_at(row).or_else(|| predecessors.filter_map(|(other, _)| started_at(other)).max()),
            last_start: now,
            last_change: now,
            digest: None,
            causes: events.filter_map(|event| Some((event.cause()?, Timestamp(event.time)))).collect(),
            route: Route::Works,
        })
    }
}

async fn awaits_standby(client: &Client, job: &str) -> bool {
    let volumes = client.list_volumes(&VolumeQuery { job, ..VolumeQuery::default() }).await.unwrap_or_default();
    volumes.iter().any(HostVolume::awaits_standby)
}

fn started_at(row: &AllocationListStub) -> Option<Timestamp> {
    Timestamp::from_rfc3339(task(row).filter(|_| service_state::has_run(row))?.started_at.as_deref()?)
}

fn container_state(row: &AllocationListStub, state: State) -> ContainerState {
    let code = service_state::exit_code(row);
    match state {
        _ if service_state::is_unreachable(row) => ContainerState::Unreachable,
        State::Starting(activity) => ContainerState::Starting(activity.into()),
        State::Running(Health::Unchecked) => ContainerState::Running(Check::None),
        State::Running(Health::Starting | Health::Unknown) => ContainerState::Running(Check::Starting),
        State::Running(Health::Healthy) => ContainerState::Running(Check::Passing),
        State::Running(Health::Unhealthy) => ContainerState::Running(Check::Failing),
        State::Paused => ContainerState::Paused,
        State::Suspended => ContainerState::Unreachable,
        State::Restarting(reason) | State::CannotStart(reason) if task(row).is_some_and(|task| task.failed) => {
            ContainerState::Failed(reason.into())
        }
        State::Restarting(reason) => ContainerState::Restarting(reason.into()),
        State::CannotStart(reason) => ContainerState::CannotStart(reason.into()),
        State::Exited(_) if service_state::is_stopped(row) => {
            let stop = task(row).and_then(|task| task.events.iter().rfind(|event| event.r#type == event_kind::STOPPED));
            ContainerState::Stopped {
                code,
                is_requested: stop.is_none_or(|event| event.details.contains_key(event_kind::REQUESTED_DETAIL)),
            }
        }
        State::Exited(_) => ContainerState::Completed(code),
        State::Failed(reason) => ContainerState::Failed(reason.into()),
    }
}

fn rollout(deployment: &Deployment) -> Rollout {
    let services = |is_meant: fn(&DeploymentState) -> bool| -> BTreeSet<Text> {
        deployment.task_groups.iter().filter(|(_, group)| is_meant(group)).map(|(name, _)| name.as_str().into()).collect()
    };
    Rollout {
        short_id: crate::progress::short(&deployment.id).into(),
        status: match deployment.status {
            status::DeploymentStatus::Failed => DeploymentStatus::Failed,
            status::DeploymentStatus::Successful => DeploymentStatus::Successful,
            status::DeploymentStatus::Cancelled => DeploymentStatus::Cancelled,
            status::DeploymentStatus::Paused => DeploymentStatus::Paused,
            _ => DeploymentStatus::Running,
        },
        description: deployment.status_description.as_str().into(),
        modified_at: Timestamp(deployment.modify_time),
        stage: deployment.progress.as_ref().and_then(|progress| StageState::from_name(&progress.state)),
        downloading: services(|group| group.downloading_nodes.is_some()),
        without_room: BTreeMap::new(),
        incomplete: services(|group| group.unhealthy_allocs > 0 || group.placed_allocs < group.desired_total),
    }
}
