//! Lets the rows of dispatched and periodic runs share what is equal. Rows arrive from the log or a snapshot with copies of their own, and
//! there may be a hundred thousand runs of one job. Nothing here changes the value of a row.

use std::sync::Arc;

use crate::State;
use pannier_model::plan::PlacementMetrics;
use pannier_model::{Evaluation, Job, JobKey};

impl State {
    /// Compares a child or the run of a batch with the specification before it in the table, which is that of a sibling or of its parent.
    pub(crate) fn share_with_family(&self, job: &mut Job) {
        if job.parent_id.is_none() && job.batch_item().is_none() {
            return;
        }
        let Some((_, other)) = self.specifications.range(..(job.key.clone(), u64::MAX)).next_back() else { return };
        if let Some(parent_id) = &mut job.parent_id {
            share(parent_id, other.parent_id.as_ref().unwrap_or(&other.key.id));
        }
        share(&mut job.key.namespace, &other.key.namespace);
        share(&mut job.name, &job.key.id);
        share(&mut job.region, &other.region);
        share(&mut job.node_pool, &other.node_pool);
        share(&mut job.submitter, &other.submitter);
        share(&mut job.run, &other.run);
        job.datacenters.iter_mut().zip(&other.datacenters).for_each(|(own, other)| share(own, other));
        if let (Some(own), Some(other)) = (&mut job.parameterized, &other.parameterized) {
            share(own, other);
        }
        if !job.groups.is_shared_with(&other.groups) {
            share(&mut job.groups, &other.groups);
        }
    }

    pub(crate) fn share_evaluation(&mut self, row: &mut Evaluation) {
        row.job = self.shared_key(&row.job);
        row.status_description = self.texts.share(&row.status_description);
        row.failed_groups = self.texts.share_failures(&row.failed_groups);
        row.queued = self.texts.share_counts(&row.queued);
    }

    pub(crate) fn share_metrics(&mut self, metrics: &mut Arc<PlacementMetrics>) {
        let available = self.texts.share_counts(&metrics.nodes_available);
        if available.is_shared_with(&metrics.nodes_available) {
            return;
        }
        let metrics = Arc::make_mut(metrics);
        metrics.nodes_available = available;
        for (name, _) in metrics.scores.iter_mut().flat_map(|score| &mut score.terms) {
            *name = self.texts.share(name);
        }
    }

    fn shared_key(&self, key: &JobKey) -> JobKey {
        self.jobs.get(key).map_or(key, |job| &job.key).clone()
    }
}

fn share<T: Clone + PartialEq>(own: &mut T, other: &T) {
    if own == other {
        *own = other.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Request;
    use crate::{Command, snapshot};
    use pannier_model::{JobType, fixtures};
    use pannier_util::clock::Timestamp;

    #[test]
    fn runs_share_equal_groups_with_their_parent_also_after_a_restart() {
        let mut state = State::default();
        for (index, (id, count)) in (1..).zip([("echo", 1), ("echo/a", 1), ("echo/b", 1), ("echo/c", 2)]) {
            let job = Job { parent_id: id.contains('/').then(|| "echo".into()), ..fixtures::job(id, JobType::Batch, count) };
            let command =
                Command::RegisterJob { job: job.into(), submission: None, enforce_index: None, evaluation: None, at: Timestamp(1) };
            state.apply(index, &Request { id: 0, command }).0.unwrap();
        }
        let restarted = snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap();
        for state in [state, restarted] {
            let parent = state.jobs().next().unwrap();
            let runs = state.children(&parent.key).map(|run| (run.groups.is_shared_with(&parent.groups), run.groups[0].count));
            assert_eq!(runs.collect::<Vec<_>>(), [(true, 1), (true, 1), (false, 2)]);
        }
    }
}
