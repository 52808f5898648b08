//! Finds out whether the services that got new values become healthy, as `pannier compose env set` does.

use std::time::Duration;

use tokio::time::Instant;

use pannier_model::verdict::{Failure, Verdict};
use pannier_model::{DeploymentStatus, EvalStatus, JobKey, Text};
use pannier_state::condition::{JobProblem, ProblemKind};
use pannier_state::{State, Store};
use pannier_util::clock::Timestamp;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A container that crashes at once also runs for a moment.
const STEADY_AFTER: Duration = Duration::from_millis(1500);

/// A service has failed when it has restarted this often.
const MAX_RESTARTS: u32 = 3;

/// A release that is still undecided after this time, such as a paused one, is left as it is.
const MAX_WAIT: Duration = Duration::from_secs(3600);

/// A version of a job with new values.
pub struct Watched {
    pub key: JobKey,
    pub job_modify_index: u64,
    /// The changed services that ran before. One that was broken already is no reason to go back.
    pub services: Vec<Text>,
}

enum Progress {
    Open,
    Well,
    Failed(String),
}

impl Watched {
    /// Returns why the release has failed, if so.
    pub async fn failure(&self, store: &Store) -> Option<String> {
        let began = Instant::now();
        let mut open_at = began;
        while !self.services.is_empty() && began.elapsed() < MAX_WAIT {
            let progress = self.progress(&store.load());
            match progress {
                Progress::Failed(reason) => return Some(reason),
                Progress::Well if open_at.elapsed() >= STEADY_AFTER => break,
                Progress::Well => {}
                Progress::Open => open_at = Instant::now(),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        None
    }

    fn progress(&self, state: &State) -> Progress {
        let (index, Some(job)) = (self.job_modify_index, state.job(&self.key)) else { return Progress::Well };
        if job.job_modify_index < index {
            return Progress::Open;
        }
        let deployment = state.deployments_of_job(&self.key).find(|row| row.job.modify_index == index);
        let is_latest = job.job_modify_index == index;
        if let Some(failed) = deployment.filter(|row| row.status == DeploymentStatus::Failed)
            && (is_latest || job.revert().is_some())
        {
            return Progress::Failed(failed.status_description.to_string());
        }
        // The change of someone else must not be undone.
        if !is_latest || job.stop {
            return Progress::Well;
        }
        let now = Timestamp::now();
        let mut problems = state.condition(job, now).problems;
        problems.retain(|problem| {
            let row = problem.example.as_ref().and_then(|example| state.allocation(example.allocation));
            self.services.contains(&problem.group) && row.is_some_and(|row| row.job.modify_index == index)
        });
        if let Some(problem) = problems.iter().find(|problem| is_final(state, problem, now)) {
            return Progress::Failed(format!("the service {} has failed: {}", problem.group, problem.cause));
        }
        let is_scheduling = state.evaluations_of_job(&self.key).any(|row| row.status == EvalStatus::Pending && row.wait_until.is_none());
        let is_deploying = deployment.is_some_and(|row| row.status.is_active());
        let mut watched =
            state.allocations_of_job(&self.key).filter(|row| row.job.modify_index == index && self.services.contains(&row.group));
        let is_starting = watched.any(|row| state.health_of(row, now).verdict == Verdict::Starting);
        if is_scheduling || is_deploying || is_starting || !problems.is_empty() { Progress::Open } else { Progress::Well }
    }
}

/// Whether the problem is a reason to go back. A silent node says nothing about the new values.
fn is_final(state: &State, problem: &JobProblem, now: Timestamp) -> bool {
    let Some(example) = &problem.example else { return false };
    let Some(row) = state.allocation(example.allocation) else { return false };
    match state.health_of(row, now).verdict {
        Verdict::Starting | Verdict::Failed(Failure::NodeUnreachable) => false,
        _ if problem.kind == ProblemKind::Restarting => example.restarts >= MAX_RESTARTS,
        _ => matches!(problem.kind, ProblemKind::Failed | ProblemKind::Unhealthy),
    }
}
