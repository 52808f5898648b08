//! Lets an operator delete evaluations when there are too many of them for the scheduler.

use std::collections::BTreeSet;

use super::{Server, ServerError};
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
        let is_repeated = self.written_before().is_some();
        let remaining: Vec<EvalId> = ids.iter().copied().filter(|id| state.evaluation(*id).is_some()).collect();
        if !is_repeated {
            check(&state, &ids)?;
        } else if !remaining.is_empty() {
            check(&state, &remaining)?;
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
            let cancel = Command::UpsertEvaluations { evaluations: open.map(canceled).collect() };
            let remove = Command::CollectGarbage { collected: Collected { evaluations: ids.to_vec(), ..Collected::default() } };
            // A filter selects other evaluations in the next attempt. Their removal must not count as the one that was applied.
            let is_left_over = is_repeated && ids.iter().any(|id| state.evaluation(*id).is_some());
            for command in [cancel, remove] {
                let reply = if is_left_over { self.propose_with_id(0, command).await? } else { self.propose(command).await? };
                index = reply.index;
            }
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
