//! Tells which waiting runs no node could hold. The scheduler has marked their blocked evaluations.

use crate::State;
use pannier_model::batch::Batch;
use pannier_model::run::IMAGE_RUN_PREFIX;
use pannier_model::{EvalId, Job, JobKey};

impl State {
    /// Whether the run waits, and no node could hold it even when empty. A run without a job is like the jobs of its template.
    pub fn is_unplaceable(&self, key: &JobKey) -> bool {
        let marked = &self.workflows.unplaceable;
        if marked.is_empty() {
            return false;
        }
        if let Some(job) = self.job(key) {
            return !job.stop && marked.range((key.clone(), EvalId(0))..=(key.clone(), EvalId(u128::MAX))).next().is_some();
        }
        self.unplaceable_job_like(key).is_some()
    }

    /// For a run without a job: an unplaceable job of its batch that has the same template.
    pub fn unplaceable_job_like(&self, key: &JobKey) -> Option<&Job> {
        let waiting = self.job_of_waiting_run(key)?;
        let batch = self.batch(&key.namespace, &waiting.batch_item()?.batch)?;
        let template = self.template_of(&waiting);
        self.unplaceable_jobs(batch).find(|job| self.template_of(job) == template)
    }

    pub fn has_unplaceable_runs(&self, batch: &Batch) -> bool {
        !batch.has_ended() && self.unplaceable_jobs(batch).next().is_some()
    }

    fn unplaceable_jobs<'a>(&'a self, batch: &'a Batch) -> impl Iterator<Item = &'a Job> {
        let namespace = &batch.parent.namespace;
        let prefix: &str = if batch.is_of_images { IMAGE_RUN_PREFIX } else { &batch.parent.id };
        let first = (JobKey::new(namespace.clone(), prefix), EvalId(0));
        let keys = self.workflows.unplaceable.range(first..).map(|(key, _)| key);
        let related = keys.take_while(move |key| key.namespace == *namespace && key.id.starts_with(prefix));
        let jobs = related.filter_map(move |key| self.job(key)).map(|job| &**job);
        jobs.filter(move |job| !job.stop && job.batch_item().is_some_and(|item| item.batch == batch.id))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::Command;
    use pannier_model::plan::PlacementMetrics;
    use pannier_model::{EvalStatus, Evaluation, Text};
    use pannier_util::clock::Timestamp;

    #[test]
    fn a_run_and_its_batch_are_unplaceable_while_a_marked_evaluation_is_blocked() {
        let mut state = State::default();
        state.add_to_sweep("batch-1", 0..1, None, Timestamp(1));
        state.add_to_sweep("batch-2", 1..2, None, Timestamp(1));
        let (marked, other) = (JobKey::new("default", "sweep/0"), JobKey::new("default", "sweep/1"));
        let mut metrics = PlacementMetrics::default();
        metrics.mark_unplaceable();
        let mut evaluation = Evaluation::clone(state.evaluations_of_job(&marked).next().unwrap());
        evaluation.failed_groups = BTreeMap::from([(Text::from("web"), Arc::new(metrics))]).into();
        for (status, expected) in [(EvalStatus::Blocked, true), (EvalStatus::Complete, false)] {
            state.must(Command::UpsertEvaluations { evaluations: vec![Evaluation { status, ..evaluation.clone() }] });
            assert_eq!([&marked, &other].map(|key| state.is_unplaceable(key)), [expected, false]);
            assert_eq!(["batch-1", "batch-2"].map(|id| state.has_unplaceable_runs(state.batch("default", id).unwrap())), [expected, false]);
        }
    }
}
