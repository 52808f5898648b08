//! Evaluations that are written together with the change that caused them.

use super::Transaction;
use pannier_model::{EvalStatus, Evaluation};

impl Transaction<'_> {
    /// Inserts or replaces evaluations. A pending one records the job's current specification.
    pub(super) fn put_evaluations<'e>(&mut self, evaluations: impl IntoIterator<Item = &'e Evaluation>) {
        for evaluation in evaluations {
            let mut evaluation = evaluation.clone();
            if evaluation.status == EvalStatus::Pending
                && let Some(job) = self.state.jobs.get(&evaluation.job)
            {
                evaluation.job_modify_index = job.job_modify_index;
            }
            self.put_evaluation(&evaluation);
        }
    }
}
