//! The table of specifications. Each allocation that is sent to a node or to the event stream looks up its own.

use std::ops::Deref;
use std::sync::Arc;

use imbl::OrdMap;

use pannier_model::{Job, JobKey, JobRef};

/// By job and `job_modify_index`.
type Rows = OrdMap<(JobKey, u64), Arc<Job>>;

/// It is read like the map of its rows.
#[derive(Clone, Default)]
pub(crate) struct Specifications {
    rows: Rows,
    /// Some of the rows by their index alone, because a search in `rows` compares dozens of texts. Of the rows that one entry has
    /// registered, at most one is here. Runs with one instance are left out: there may be very many, and each is read rarely.
    by_index: OrdMap<u64, (JobKey, Arc<Job>)>,
}

/// The contents of `by_index` depend on the order of the changes, so they are not compared.
impl PartialEq for Specifications {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl Deref for Specifications {
    type Target = Rows;

    fn deref(&self) -> &Rows {
        &self.rows
    }
}

impl Specifications {
    pub(crate) fn find(&self, job: &JobRef) -> Option<&Arc<Job>> {
        self.find_by_index(&job.key, job.modify_index).or_else(|| self.rows.get(&(job.key.clone(), job.modify_index)))
    }

    pub(crate) fn insert(&mut self, (key, index): (JobKey, u64), job: Arc<Job>) {
        if job.is_run() && job.instances() <= 1 {
            self.remove_by_index(&key, index);
        } else {
            self.by_index.insert(index, (key.clone(), Arc::clone(&job)));
        }
        self.rows.insert((key, index), job);
    }

    pub(crate) fn remove(&mut self, version: &(JobKey, u64)) {
        self.remove_by_index(&version.0, version.1);
        self.rows.remove(version);
    }

    fn find_by_index(&self, key: &JobKey, index: u64) -> Option<&Arc<Job>> {
        let (known, job) = self.by_index.get(&index)?;
        (known == key).then_some(job)
    }

    fn remove_by_index(&mut self, key: &JobKey, index: u64) {
        if self.find_by_index(key, index).is_some() {
            self.by_index.remove(&index);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::Specifications;
    use pannier_model::{JobKey, JobRef, JobType, fixtures};

    const IDS: [&str; 2] = ["a", "b"];

    proptest! {
        #[test]
        fn a_lookup_gives_the_present_row(steps in vec((0..IDS.len(), 0..2_u64, 0..3_u32), 0..12)) {
            let mut table = Specifications::default();
            for (id, index, count) in steps {
                let job = Arc::new(fixtures::job(IDS[id], JobType::Batch, count));
                if count == 0 {
                    table.remove(&(job.key.clone(), index));
                } else {
                    table.insert((job.key.clone(), index), job);
                }
                for (id, modify_index) in IDS.into_iter().flat_map(|id| [(id, 0), (id, 1)]) {
                    let key = JobKey::new("default", id);
                    let expected = table.rows.get(&(key.clone(), modify_index));
                    let found = table.find(&JobRef { key, modify_index, version: 0 });
                    assert_eq!(found.map(Arc::as_ptr), expected.map(Arc::as_ptr));
                }
            }
        }
    }
}
