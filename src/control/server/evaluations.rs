//! Lets an operator delete evaluations when there are too many of them for the scheduler.

use std::collections::BTreeSet;

use super::{Server, ServerError, request_id};
use pannier_model::{EvalId, EvalStatus, Evaluation};
use pannier_state::command::Collected;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Number of evaluations that one log entry deletes.
const BATCH_SIZE: usize = 5_000;

impl Server {
    /// Deletes evaluations, including pending ones. Returns the index of the last change.
    pub async fn delete_evaluations(&self, ids: Vec<EvalId>) -> Result<u64, ServerError> {
        let state = self.store().load();
        // A repeated request continues where the first attempt was interrupted. Some of its evaluations no longer exist.
        if request_id::first_proposal().and_then(|id| state.applied_at(id)).is_none() {
            check(&state, &ids)?;
        }
        let mut index = state.index();
        for ids in ids.chunks(BATCH_SIZE) {
            // Garbage collection only removes terminal evaluations, and the scheduler must learn that the others have ended. So they are
            // canceled first.
            let open = ids.iter().filter_map(|id| state.evaluation(*id)).filter(|row| !row.is_terminal());
            let canceled = |row: &std::sync::Arc<Evaluation>| Evaluation {
                status: EvalStatus::Canceled,
                status_description: "deleted by an operator".into(),
                modify_time: Timestamp::now(),
                ..Evaluation::clone(row)
            };
            // Proposed even if it is empty: a repeated request must make the same proposals in the same order.
            let evaluations = open.map(canceled).collect();
            self.propose(Command::UpsertEvaluations { evaluations }).await?;
            let collected = Collected { evaluations: ids.to_vec(), ..Collected::default() };
            index = self.propose(Command::CollectGarbage { collected }).await?.index;
        }
        Ok(index)
    }
}

/// The error texts are Nomad's.
fn check(state: &State, ids: &[EvalId]) -> Result<(), ServerError> {
    if !state.scheduler_config().pause_eval_broker {
        let problem =
            "eval broker is enabled; eval broker must be paused to delete evals (operator scheduler set-config -pause-eval-broker=true)";
        return Err(ServerError::Invalid(vec![problem.to_owned()]));
    }
    let mut jobs = BTreeSet::new();
    for id in ids {
        let evaluation = state.evaluation(*id).ok_or(ServerError::NotFound("eval not found".into()))?;
        jobs.insert(&evaluation.job);
    }
    // Allocations have no index by evaluation. So those of each job are read once, and not for each of its evaluations.
    let running = jobs.into_iter().flat_map(|job| state.allocations_of_job(job)).filter(|row| !row.is_terminal());
    let in_use: BTreeSet<EvalId> = running.map(|row| row.eval_id).collect();
    match ids.iter().find(|id| in_use.contains(id)) {
        Some(id) => Err(ServerError::Invalid(vec![format!("eval {id} is not safe to delete: allocations that it placed run")])),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{EvalTrigger, JobType, NodeId, fixtures};

    #[test]
    fn what_placed_running_allocations_stays() {
        let at = Timestamp(1);
        let mut state = State::default();
        state.add_node(1, at);
        let job = state.register(fixtures::job("a", JobType::Service, 1), at);
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
        let used = state.allocations().next().unwrap().eval_id;
        let problem = |state: &State, id| check(state, &[id]).unwrap_err().to_string();
        assert!(problem(&state, used).contains("must be paused"));
        let config = pannier_model::scheduler_config::SchedulerConfig { pause_eval_broker: true, ..state.scheduler_config().clone() };
        state.must(Command::SetSchedulerConfig { config, check_index: None });
        assert_eq!(problem(&state, EvalId(99)), "eval not found");
        let evaluation = Evaluation::pending(used, job.key.clone(), job.job_type, job.priority, EvalTrigger::JobRegister, at);
        state.must(Command::UpsertEvaluations { evaluations: vec![evaluation] });
        assert!(problem(&state, used).contains("not safe to delete"));
    }
}
