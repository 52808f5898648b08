//! The jobs that a search for problems examines. Their number does not grow with the length of a queue.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::State;
use pannier_model::{Job, JobKey, JobStatus};

/// The oldest runs of a queue stand for the others.
const SAMPLED_PER_QUEUE: usize = 100;

/// The parent and the priority. Runs without a parent have their namespace and an empty id.
type QueueKey = (JobKey, u8);

#[derive(Clone, Default, PartialEq)]
pub(crate) struct JobSample {
    /// The pending runs, by `create_index`.
    queues: OrdMap<QueueKey, OrdSet<(u64, JobKey)>>,
    others: OrdSet<JobKey>,
}

#[derive(PartialEq)]
enum Place {
    Queue {
        queue: QueueKey,
        create_index: u64,
    },
    Others,
    /// The batch has the outcome of the run.
    Omitted,
}

impl Place {
    fn of(job: &Job) -> Self {
        match job.status {
            JobStatus::Pending if job.is_run() => {
                let parent = job.parent().unwrap_or_else(|| JobKey::new(job.key.namespace.clone(), ""));
                Self::Queue { queue: (parent, job.priority), create_index: job.create_index }
            }
            JobStatus::Dead if job.batch_item().is_some() => Self::Omitted,
            _ => Self::Others,
        }
    }
}

impl JobSample {
    /// To be called when a job was inserted, replaced or removed.
    pub(crate) fn index(&mut self, before: Option<&Job>, after: Option<&Job>) {
        if before.map(Place::of) == after.map(Place::of) {
            return;
        }
        if let Some(job) = before {
            self.remove(job);
        }
        if let Some(job) = after {
            self.insert(job);
        }
    }

    fn insert(&mut self, job: &Job) {
        match Place::of(job) {
            Place::Queue { queue, create_index } => {
                self.queues.entry(queue).or_default().insert((create_index, job.key.clone()));
            }
            Place::Others => {
                self.others.insert(job.key.clone());
            }
            Place::Omitted => {}
        }
    }

    fn remove(&mut self, job: &Job) {
        match Place::of(job) {
            Place::Queue { queue, create_index } => {
                let Some(runs) = self.queues.get_mut(&queue) else { return };
                runs.remove(&(create_index, job.key.clone()));
                if runs.is_empty() {
                    self.queues.remove(&queue);
                }
            }
            Place::Others => {
                self.others.remove(&job.key);
            }
            Place::Omitted => {}
        }
    }
}

impl State {
    /// All jobs, except the runs of batches that have ended, and the runs that wait behind many others with the same parent and priority.
    pub fn sampled_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        let sample = &self.job_sample;
        let waiting = sample.queues.values().flat_map(|runs| runs.iter().take(SAMPLED_PER_QUEUE)).map(|(_, key)| key);
        sample.others.iter().chain(waiting).inspect(crate::visits::note).filter_map(|key| self.jobs.get(key))
    }
}
