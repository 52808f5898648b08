//! Replaces the failed instances that neither their node nor `reschedule` brings back in time:
//!
//! - a tied instance that its node has given up, as nodes up to 0.16 do;
//! - an instance that its node keeps trying, although another node could run it by now.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::controller::{Controller, OnError, RoundError, changed};
use crate::evaluate::failed_allocations;
use crate::{Server, View, evaluation_of};
use pannier_model::allocation::DesiredTransition;
use pannier_model::{Allocation, EvalTrigger, Job, JobType};
use pannier_scheduler::is_tied;
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;

const INTERVAL: Duration = Duration::from_secs(15);
const FIRST_PAUSE: Duration = Duration::from_secs(60);
const LATER_PAUSE: Duration = Duration::from_secs(120);

pub(crate) struct TiedInstances {
    allocations: watch::Receiver<u64>,
    has_candidates: bool,
}

impl Controller for TiedInstances {
    const NAME: &'static str = "tied-instances";
    const ON_ERROR: OnError = OnError::RetryAfter(INTERVAL);

    fn new(server: &Server) -> Self {
        Self { allocations: server.store().watch_table(Table::Allocations), has_candidates: false }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.allocations.mark_unchanged();
        self.has_candidates = false;
        let state = server.store().load();
        let now = Timestamp::now();
        let retry = DesiredTransition { force_reschedule: true, ..DesiredTransition::default() };
        let mut transitions = Vec::new();
        let mut evaluations = Vec::new();
        for job in state.jobs_with_failed_allocations().filter(|job| job.job_type != JobType::Batch) {
            let before = transitions.len();
            for failed in failed_allocations(&state, job) {
                let Some(pause) = pause_before_replacement(&state, job, failed) else { continue };
                self.has_candidates = true;
                let is_node_ready = state.node(failed.node_id).is_some_and(|node| node.is_placeable());
                if is_node_ready && now.waited_since(failed.modify_time) >= pause {
                    transitions.push((failed.id, retry));
                }
            }
            if transitions.len() > before {
                evaluations.push(evaluation_of(job, EvalTrigger::AllocReschedule, now));
            }
        }
        if transitions.is_empty() {
            return Ok(());
        }
        let proposed = server.propose(Command::SetDesiredTransitions { transitions, evaluations, at: now }).await;
        proposed.map(drop).map_err(|error| RoundError::new("failed instances cannot be replaced yet", error))
    }

    async fn wait(&mut self, _: &Server) {
        if !self.has_candidates {
            changed(&mut self.allocations).await;
        }
        // The pause also collects the changes of a busy cluster.
        tokio::time::sleep(INTERVAL).await;
    }
}

/// `None` if this controller leaves the allocation alone.
fn pause_before_replacement(state: &State, job: &Job, failed: &Allocation) -> Option<Duration> {
    let is_additional = failed.is_canary() && job.job_type == JobType::Service;
    if job.stop || is_additional || failed.desired_transition.force_reschedule || !job.keeps_trying(job.group(&failed.group)?) {
        return None;
    }
    match (is_tied(&View(state), failed), failed.is_retrying()) {
        (true, false) if failed.history.previous.is_none() => Some(FIRST_PAUSE),
        (true, false) => Some(LATER_PAUSE),
        (false, true) => Some(Duration::ZERO),
        (true, true) | (false, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::group::VolumeRequest;
    use pannier_model::{AllocClientStatus, Constraint, NodeId, Operand, fixtures};

    fn is_replaced(job_type: JobType, change: impl FnOnce(&mut Job)) -> bool {
        let mut state = State::default();
        state.add_node(1, Timestamp(1));
        let mut job = fixtures::job("till", job_type, 1);
        change(&mut job);
        let job = state.register(job, Timestamp(1));
        let mut failed = fixtures::allocation(&job, 0, NodeId(1));
        failed.client_status = AllocClientStatus::Failed;
        pause_before_replacement(&state, &job, &failed).is_some()
    }

    fn pin(job: &mut Job) {
        let right = NodeId(1).to_string().into();
        job.groups[0].constraints.push(Constraint { left: "${node.unique.id}".into(), operand: Operand::Equal, right });
    }

    #[test]
    fn only_tied_instances_are_replaced() {
        assert!(is_replaced(JobType::System, |_| {}));
        assert!(is_replaced(JobType::Service, pin));
        assert!(is_replaced(JobType::Service, |job| {
            let request = VolumeRequest { source: "data".into(), create: true, ..VolumeRequest::default() };
            job.groups[0].volumes.insert("data".into(), request);
        }));
        assert!(!is_replaced(JobType::Service, |_| {}));
        assert!(!is_replaced(JobType::Batch, pin));
    }

    #[test]
    fn a_job_with_a_limit_gives_up() {
        assert!(!is_replaced(JobType::System, |job| job.groups[0].restart.attempts = 0));
        assert!(!is_replaced(JobType::Service, |job| {
            pin(job);
            job.groups[0].reschedule.unlimited = false;
        }));
    }
}
