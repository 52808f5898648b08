//! Reads a project from the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::containers::containers;
use crate::Server;
use pannier_model::workflow::{StepState, StepStatus};
use pannier_model::{AllocClientStatus, Deployment, DeploymentGroup, EvalStatus, EvalTrigger, Evaluation, Job, JobKey, NodeId, Text};
use pannier_releases::{Deployed, DeployedJob, Rollout, Unplaced};
use pannier_state::State;
use pannier_state::condition::ProblemKind;
use pannier_util::clock::Timestamp;

/// The scheduler follows a timer within this time.
const TIMER_DELAY: Duration = Duration::from_secs(30);

impl Server {
    /// A project without its variables. It is empty if `state` does not know it.
    pub fn project(&self, state: &State, key: &JobKey) -> Deployed {
        let now = Timestamp::now();
        Deployed {
            key: key.clone(),
            jobs: state.jobs_of_project(key).into_iter().map(|job| self.deployed_job(state, job, now)).collect(),
            releases: state.releases_of_project(key).cloned().collect(),
            variables: BTreeMap::new(),
        }
    }

    fn deployed_job(&self, state: &State, job: &Job, now: Timestamp) -> DeployedJob {
        let newest = Arc::new(state.with_current_release(job));
        let earlier = state.job_versions(&job.key).into_iter().filter(|other| other.version < job.version);
        let mut deployments: Vec<_> = state.deployments_of_job(&job.key).filter(|row| row.job_create_index == job.create_index).collect();
        // The latest deployment of a version counts.
        deployments.sort_by_key(|row| row.create_index);
        let steps = state.steps(job);
        let steps_that = |holds: fn(&StepStatus) -> bool| -> BTreeSet<Text> {
            steps.iter().filter(|step| holds(step)).map(|step| step.group.clone()).collect()
        };
        DeployedJob {
            versions: std::iter::once(Arc::clone(&newest)).chain(earlier).collect(),
            job: newest,
            containers: containers(state, job, &self.route_probes, now),
            is_evaluated: is_evaluated(state, job),
            awaits_scheduler: awaits_scheduler(state, job, now),
            rollouts: deployments.into_iter().map(|row| (row.job.version, rollout(state, row))).collect(),
            succeeded_steps: steps_that(|step| step.state == StepState::Succeeded),
            failed_steps: steps_that(|step| step.is_failure || step.failed > 0),
            undone_steps: state.undone_steps(job),
            unplaced: unplaced(state, job, now),
            reverted_nodes: state.describe_reverted_nodes(job),
        }
    }
}

/// Only the evaluation that was written with the version counts. That of the steps becomes pending again and again.
fn is_evaluated(state: &State, job: &Job) -> bool {
    let mut pending = state.evaluations_of_job(&job.key).filter(|row| row.status == EvalStatus::Pending && row.wait_until.is_none());
    !pending.any(|row| row.create_index == job.job_modify_index && row.trigger != EvalTrigger::Step)
}

/// Whether an evaluation is due. The timer for the end of a hold is due a moment after that end.
fn awaits_scheduler(state: &State, job: &Job, now: Timestamp) -> bool {
    let is_due = |row: &Arc<Evaluation>| row.status == EvalStatus::Pending && row.wait_until.is_none() && row.trigger != EvalTrigger::Step;
    let mut holds = state.allocations_of_job(&job.key).filter_map(|row| state.node(row.node_id)?.hold.as_ref());
    state.evaluations_of_job(&job.key).any(is_due) || holds.any(|hold| hold.until <= now && now < hold.until + TIMER_DELAY)
}

fn rollout(state: &State, deployment: &Deployment) -> Rollout {
    let groups_that = |holds: fn(&DeploymentGroup) -> bool| -> BTreeSet<Text> {
        deployment.groups.iter().filter(|(_, group)| holds(group)).map(|(name, _)| name.clone()).collect()
    };
    let mut downloading = groups_that(|group| group.downloading > 0);
    if deployment.status.is_active() {
        let own = state.allocations_of_job(&deployment.job.key).filter(|row| row.job == deployment.job && !row.is_terminal());
        downloading.extend(own.filter(|row| row.is_downloading()).map(|row| row.group.clone()));
    }
    Rollout {
        short_id: deployment.id.short().into(),
        status: deployment.status,
        description: deployment.status_description.clone(),
        modified_at: deployment.modify_time,
        stage: deployment.progress.map(|progress| progress.state),
        downloading,
        without_room: state.downloads_without_room(deployment).into_iter().collect(),
        incomplete: groups_that(|group| group.unhealthy > 0 || group.placed < group.desired_total),
    }
}

fn unplaced(state: &State, job: &Job, now: Timestamp) -> BTreeMap<Text, Unplaced> {
    let mut unplaced = BTreeMap::new();
    // The scheduler keeps one blocked evaluation, with its time of creation, until the job has all its places.
    let blocked = state.evaluations_of_job(&job.key).filter(|row| row.status == EvalStatus::Blocked).max_by_key(|row| row.create_index);
    let Some(blocked) = blocked.filter(|row| !row.failed_groups.is_empty()) else { return unplaced };
    // The scheduler needs a moment to use a node that has returned.
    let nodes = state.allocations_of_job(&job.key).filter_map(|row| state.node(row.node_id));
    let since = nodes.map(|node| node.status_updated_at).fold(blocked.create_time, Timestamp::max);
    for problem in state.condition(job, now).problems.into_iter().filter(|problem| problem.kind == ProblemKind::Unplaced) {
        let Some(metrics) = blocked.failed_groups.get(&problem.group) else { continue };
        let advice =
            if metrics.changes.is_empty() { String::new() } else { format!("; what would help: {}", metrics.changes.join(", or ")) };
        let cause = format!("service {:?}: {}{advice}", problem.group, problem.cause).into();
        let is_temporary = state.awaits_runs(job, &problem.group) || awaits_node(state, job, &problem.group);
        unplaced.insert(problem.group, Unplaced { cause, since, is_temporary });
    }
    unplaced
}

/// Whether the node or the data of the service is away, or that of a service beside which it has to run.
fn awaits_node(state: &State, job: &Job, service: &str) -> bool {
    let is_away = |id: NodeId| state.node(id).is_some_and(|node| node.is_unreachable());
    let is_tied = |other: &str| other == service || (job.keeps_on_its_node(service) && job.keeps_on_its_node(other));
    let requests = job.groups.iter().filter(|group| is_tied(&group.name)).flat_map(|group| group.volumes.values());
    let mut volumes = requests.flat_map(|request| state.volumes_for(&job.key.namespace, request));
    let own = state.allocations_of_job(&job.key).filter(|row| row.job.modify_index >= job.create_index && is_tied(&row.group));
    let mut unreplaced = own.filter(|row| row.history.next.is_none() && (row.occupies() || row.client_status == AllocClientStatus::Lost));
    volumes.any(|volume| volume.deleted_at.is_none() && (volume.is_held || is_away(volume.node)))
        || unreplaced.any(|row| is_away(row.node_id))
}
