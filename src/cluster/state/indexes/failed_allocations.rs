//! An index of the failed allocations that have no replacement, so that controllers need not read all allocations to find them.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdSet;

use crate::{State, visits};
use pannier_model::{AllocId, Allocation, Job, JobKey};

#[derive(Clone, Default, PartialEq)]
pub(crate) struct FailedAllocations(OrdSet<(JobKey, AllocId)>);

impl FailedAllocations {
    /// To be called when an allocation was inserted, replaced or removed.
    pub(crate) fn index(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        match (before.filter(|row| is_unreplaced_failure(row)), after.filter(|row| is_unreplaced_failure(row))) {
            (None, Some(row)) => {
                self.0.insert((row.job.key.clone(), row.id));
            }
            (Some(row), None) => {
                self.0.remove(&(row.job.key.clone(), row.id));
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}

fn is_unreplaced_failure(row: &Allocation) -> bool {
    row.has_failed() && row.history.next.is_none() && !row.is_server_terminal()
}

impl State {
    /// The jobs for which [`Self::failed_allocations_of_job`] finds any, by namespace and id.
    pub fn jobs_with_failed_allocations(&self) -> impl Iterator<Item = &Arc<Job>> {
        let entries = &self.failed_allocations.0;
        let first = entries.get_min().map(|(key, _)| key);
        let keys = std::iter::successors(first, move |key| {
            let last_of_job = (JobKey::clone(key), AllocId(u128::MAX));
            entries.range((Bound::Excluded(last_of_job), Bound::Unbounded)).next().map(|(next, _)| next)
        });
        keys.inspect(visits::note).filter_map(|key| self.jobs.get(key))
    }

    /// The allocations of the job that have failed, are still wanted and have no replacement, by id.
    pub fn failed_allocations_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Allocation>> {
        let range = (key.clone(), AllocId(0))..=(key.clone(), AllocId(u128::MAX));
        self.failed_allocations.0.range(range).inspect(visits::note).filter_map(|(_, id)| self.allocations.get(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Collected;
    use crate::{Command, snapshot};
    use pannier_model::{AllocClientStatus, JobType, NodeId, fixtures};
    use pannier_util::clock::Timestamp;

    /// The index must hold no other ids, also after a restart.
    fn assert_failed(state: &State, key: &JobKey, expected: &[AllocId]) {
        let restarted = snapshot::decode(&snapshot::encode(state).unwrap()).unwrap();
        for state in [state, &restarted] {
            let found: Vec<AllocId> = state.failed_allocations_of_job(key).map(|row| row.id).collect();
            assert_eq!(found, expected);
            assert_eq!(state.jobs_with_failed_allocations().count(), usize::from(!expected.is_empty()));
            assert_eq!(state.failed_allocations.0.len(), expected.len());
        }
    }

    #[test]
    fn a_failure_is_listed_until_it_is_stopped_replaced_or_collected() {
        let at = Timestamp(1);
        let mut state = State::default();
        state.add_node(1, at);
        let job = state.register(fixtures::job("web", JobType::Service, 4), at);
        state.execute(fixtures::placing(&job, NodeId(1), 0, 4, 7));
        let ids: Vec<AllocId> = state.allocations_of_job(&job.key).map(|row| row.id).collect();
        assert_failed(&state, &job.key, &[]);

        for id in &ids[..3] {
            state.report(*id, AllocClientStatus::Failed, at);
        }
        assert_failed(&state, &job.key, &ids[..3]);

        state.stop(ids[0], at);
        assert_failed(&state, &job.key, &ids[1..3]);

        let mut replacement = fixtures::placing(&job, NodeId(1), 1, 1, 8);
        replacement.placements[0].runs[0].previous = Some(ids[1]);
        state.execute(replacement);
        assert_failed(&state, &job.key, &ids[2..3]);

        state.must(Command::CollectGarbage { collected: Collected { allocations: vec![ids[2]], ..Collected::default() } });
        assert_failed(&state, &job.key, &[]);
    }
}
