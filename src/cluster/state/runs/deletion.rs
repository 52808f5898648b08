//! The runs that a user deletes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Rejection, State};
use pannier_model::run::{IMAGE_RUN_PREFIX, RunRecord};
use pannier_model::{Job, JobKey, Text};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletedRuns {
    /// All runs with this key. A job that was submitted again has several.
    Run(JobKey),
    /// A batch with all attempts of its runs.
    Batch { namespace: Text, id: Text },
}

impl DeletedRuns {
    pub fn includes_record(&self, record: &RunRecord) -> bool {
        self.includes(&record.key, record.spec.batch.as_ref().map(|item| &item.batch))
    }

    pub fn includes(&self, key: &JobKey, batch: Option<&Text>) -> bool {
        match self {
            Self::Run(deleted) => deleted == key,
            Self::Batch { namespace, id } => *namespace == key.namespace && Some(id) == batch,
        }
    }
}

impl State {
    /// Rejects the deletion of runs that have not ended.
    pub fn check_deletion(&self, runs: &DeletedRuns) -> Result<(), Rejection> {
        let unfinished =
            |noun: &str, id: &str| Rejection::ObjectCheckFailed(format!("{noun} {id:?} has not ended; cancel it first").into());
        match runs {
            DeletedRuns::Run(key) if !self.has_run_ended(key) => Err(unfinished("run", &key.id)),
            DeletedRuns::Run(_) => Ok(()),
            DeletedRuns::Batch { namespace, id } => {
                let batch = self.batch(namespace, id).ok_or_else(|| Rejection::ObjectNotFound { noun: "batch".into() })?;
                if !batch.has_ended() {
                    return Err(unfinished("batch", id));
                }
                // The job of an earlier attempt may have been started again.
                let running = self.jobs_of_runs(runs).find(|job| !self.has_run_ended(&job.key));
                running.map_or(Ok(()), |job| Err(unfinished("run", &job.key.id)))
            }
        }
    }

    /// The jobs that the runs still have.
    pub fn jobs_of_runs<'a>(&'a self, runs: &'a DeletedRuns) -> impl Iterator<Item = &'a Arc<Job>> {
        // The id of a child begins with that of its parent.
        let first = match runs {
            DeletedRuns::Run(key) => key.clone(),
            DeletedRuns::Batch { namespace, id } => {
                let batch = self.batch(namespace, id).filter(|batch| !batch.is_of_images);
                batch.map_or_else(|| JobKey::new(namespace.clone(), IMAGE_RUN_PREFIX), |batch| batch.parent.clone())
            }
        };
        let later = self.jobs.range(first.clone()..).map(|(_, job)| job);
        let similar = later.take_while(move |job| job.key.namespace == first.namespace && job.key.id.starts_with(&*first.id));
        similar.filter(move |job| job.is_run() && runs.includes(&job.key, job.batch_item().map(|item| &item.batch)))
    }
}
