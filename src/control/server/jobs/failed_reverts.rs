//! Continues an automatic revert that has failed. Nobody else would submit it again.
//!
//! The stable version may no longer work, and each deployment of it could stop another instance that does. So a new deployment begins
//! only while all reverted instances are healthy.
//!
//! This does not apply to Compose projects, to jobs with steps, or after `deployment fail` has ended the revert.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tracing::debug;

use crate::controller::{Controller, OnError, RoundError, changed};
use crate::{Server, View};
use pannier_model::verdict::Verdict;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Deployment, DeploymentStatus, EvalStatus, Job};
use pannier_scheduler::budget::Judge;
use pannier_scheduler::is_automatic_revert;
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;

const INTERVAL: Duration = Duration::from_secs(15);

/// How long the instances have to run. It is longer than a usual observation, because their version has just failed.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// The pause before each further deployment. Their number is limited, because each adds a version to the job's short history.
const PAUSE_MINUTES: [u64; 5] = [1, 2, 4, 8, 16];

/// Why a failed revert does not continue now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Wait {
    #[error("its attempts are used up")]
    NoAttempts,
    #[error("the pause after the last attempt is not over")]
    Pause,
    #[error("allocation {} is not healthy", .0.short())]
    Unhealthy(AllocId),
    #[error("allocation {} has not run for long enough", .0.short())]
    Observing(AllocId),
    #[error("the restored version has found no place")]
    NoPlace,
}

pub(crate) struct FailedReverts {
    deployments: watch::Receiver<u64>,
    awaits_recovery: bool,
}

impl Controller for FailedReverts {
    const NAME: &'static str = "failed-reverts";
    const ON_ERROR: OnError = OnError::RetryAfter(INTERVAL);

    fn new(server: &Server) -> Self {
        Self { deployments: server.store().watch_table(Table::Deployments), awaits_recovery: false }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.deployments.mark_unchanged();
        self.awaits_recovery = false;
        let state = server.store().load();
        let mut due = Vec::new();
        for deployment in state.failed_deployments() {
            let Some(job) = unfinished_revert(&state, deployment) else { continue };
            self.awaits_recovery = true;
            match check_due(&state, job, deployment, Timestamp::now()) {
                Ok(()) => due.push(job),
                Err(reason) => debug!(namespace = %job.key.namespace, job = %job.key.id, %reason, "a failed rollback waits"),
            }
        }
        for job in due {
            let retried = Box::pin(server.redeploy(job, job.submitter.clone(), None)).await;
            retried.map_err(|error| RoundError::new("a failed rollback cannot continue yet", error))?;
        }
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        if !self.awaits_recovery {
            changed(&mut self.deployments).await;
        }
        // The pause also collects the changes of a busy cluster.
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The job, if this deployment is its automatic revert, has failed by itself, and has left instances of another version.
fn unfinished_revert<'a>(state: &'a State, deployment: &Deployment) -> Option<&'a Job> {
    if deployment.status != DeploymentStatus::Failed || deployment.is_failed_by_user() {
        return None;
    }
    let job: &Job = state.job(&deployment.job.key)?;
    if job.stop || !is_automatic_revert(job) || state.failed_deployment_of(job)?.id != deployment.id {
        return None;
    }
    // Only a release changes a project, and a new version could repeat steps.
    if job.project().is_some() || job.has_steps() {
        return None;
    }
    let is_unfinished = state.allocations_of_job(&job.key).any(|row| row.is_current() && !is_reverted(state, job, row));
    is_unfinished.then_some(job)
}

fn is_reverted(state: &State, job: &Job, allocation: &Allocation) -> bool {
    state.specification(&allocation.job).is_some_and(|version| version.same_specification(job))
}

fn check_due(state: &State, job: &Job, deployment: &Deployment, now: Timestamp) -> Result<(), Wait> {
    let pause = next_pause(state, job).ok_or(Wait::NoAttempts)?;
    if now.waited_since(deployment.modify_time) < pause {
        return Err(Wait::Pause);
    }
    check_recovery(state, job, deployment, now)
}

/// The pause before the next deployment. `None` if the attempts are used up.
fn next_pause(state: &State, job: &Job) -> Option<Duration> {
    let taken_back = state.job_versions(&job.key).into_iter().find(|version| !is_automatic_revert(version))?;
    let retries = job.version.saturating_sub(taken_back.version + 1);
    PAUSE_MINUTES.get(retries as usize).map(|minutes| Duration::from_secs(60 * minutes))
}

/// Checks that the reverted instances are healthy, except for those that no deployment waits for.
fn check_recovery(state: &State, job: &Job, deployment: &Deployment, now: Timestamp) -> Result<(), Wait> {
    let view = View(state);
    let judge = Judge::new(&view, job, now);
    let mut has_new_start = false;
    for instance in state.allocations_of_job(&job.key).filter(|row| row.is_current() && is_reverted(state, job, row)) {
        let health = state.health_of(instance, now);
        let is_away = instance.client_status == AllocClientStatus::Unknown;
        if is_away || health.verdict == Verdict::Stopped || judge.is_abandoned_canary(instance) {
            continue;
        }
        if !health.is_healthy() {
            return Err(Wait::Unhealthy(instance.id));
        }
        if now.waited_since(instance.last_start()) < RECOVERY_TIME {
            return Err(Wait::Observing(instance.id));
        }
        has_new_start |= instance.last_start() > deployment.create_time;
    }
    // If the version has found no place so far, the successor of the next instance may find none either.
    if !has_new_start && state.evaluations_of_job(&job.key).any(|evaluation| evaluation.status == EvalStatus::Blocked) {
        return Err(Wait::NoPlace);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::actor::ActorKind;
    use pannier_model::deployment::description;
    use pannier_model::{DeploymentId, JobType, NodeId, Plan, fixtures};
    use pannier_state::Command;

    const START: Timestamp = Timestamp(1);

    /// A job whose only instance has the version before its automatic revert.
    fn reverted(job_type: JobType) -> (State, Arc<Job>) {
        let mut state = State::default();
        state.add_node(1, START);
        state.add_node(2, START);
        let stable = fixtures::job("web", job_type, 1);
        let bad = state.register(Job { priority: 7, ..stable.clone() }, START);
        state.execute(fixtures::placing(&bad, NodeId(1), 0, 1, 1));
        let job = state.register(Job { submitter: Some(Arc::new(ActorKind::AutoRevert.into())), ..stable }, START);
        (state, job)
    }

    fn failed_deployment(job: &Job, why: &str) -> Deployment {
        Deployment {
            id: DeploymentId(7),
            job: job.reference(),
            job_create_index: job.create_index,
            progress: None,
            groups: Default::default(),
            status: DeploymentStatus::Failed,
            status_description: why.into(),
            create_index: 0,
            modify_index: 0,
            create_time: START,
            modify_time: START,
        }
    }

    fn check_after(state: &State, job: &Job, minutes: u64) -> Result<(), Wait> {
        check_due(state, job, &failed_deployment(job, description::NO_PROGRESS), START + Duration::from_secs(60 * minutes))
    }

    #[test]
    fn a_revert_that_a_user_has_failed_stays_failed() {
        for (why, goes_on) in [(description::NO_PROGRESS, true), (description::FAILED_BY_USER, false)] {
            let (mut state, job) = reverted(JobType::Service);
            let deployment = failed_deployment(&job, why);
            state.execute(Plan { created_at: START, new_deployments: vec![deployment.clone()], ..Plan::default() });
            assert_eq!(unfinished_revert(&state, &deployment).is_some(), goes_on, "{why}");
        }
    }

    #[test]
    fn a_revert_is_repeated_after_growing_pauses_and_not_for_ever() {
        let (mut state, mut job) = reverted(JobType::Service);
        for minutes in PAUSE_MINUTES {
            assert_eq!(check_after(&state, &job, minutes - 1), Err(Wait::Pause));
            assert_eq!(check_after(&state, &job, minutes), Ok(()));
            let key = job.key.clone();
            let submitter = job.submitter.clone();
            state.must(Command::RedeployJob { key, enforce_index: job.job_modify_index, evaluation: None, at: START, submitter });
            job = Arc::clone(state.job(&job.key).unwrap());
        }
        assert_eq!(check_after(&state, &job, 1_000), Err(Wait::NoAttempts));
    }

    #[test]
    fn a_failed_instance_halts_the_revert() {
        for job_type in [JobType::Service, JobType::System] {
            let (mut state, job) = reverted(job_type);
            state.execute(fixtures::placing(&job, NodeId(2), 0, 1, 2));
            let failed = state.allocations_on_node(NodeId(2)).next().unwrap().id;
            state.report(failed, AllocClientStatus::Failed, START);
            assert_eq!(check_after(&state, &job, 1), Err(Wait::Unhealthy(failed)));
        }
    }
}
