//! Counts the failed starts in a row of each work on each node, as the reports arrive.
//!
//! Only the scheduler and the conditions read the counts, and `apply` never does. No snapshot has them, so a server that restarts may
//! count from zero.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use imbl::OrdMap;

use crate::{State, condition};
use pannier_model::run::IMAGE_RUNS;
use pannier_model::start_failure::{FailedStarts, Work};
use pannier_model::{Allocation, Job, JobKey, JobType, NodeId, Text};
use pannier_util::clock::Timestamp;

/// Work without a failed start for this long is forgotten when other work fails.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// No inner map is empty.
#[derive(Clone, Default)]
pub(crate) struct StartFailures(OrdMap<Work, OrdMap<NodeId, FailedStarts>>);

/// The counts are not part of the state's value.
impl PartialEq for StartFailures {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl StartFailures {
    fn add_failure(&mut self, work: Work, row: &Allocation, cause: Text) {
        if !self.0.contains_key(&work) {
            self.forget_old_work(row.modify_time);
        }
        let nodes = self.0.entry(work).or_default();
        let count = nodes.get(&row.node_id).map_or(0, |earlier| earlier.count).saturating_add(1);
        nodes.insert(row.node_id, FailedStarts { count, last_at: row.modify_time, last_allocation: row.id, last_cause: cause });
    }

    fn add_success(&mut self, work: &Work, node: NodeId) {
        let Some(nodes) = self.0.get_mut(work) else { return };
        nodes.remove(&node);
        if nodes.is_empty() {
            self.0.remove(work);
        }
    }

    fn forget_old_work(&mut self, now: Timestamp) {
        let old = self.0.iter().filter(|(_, nodes)| nodes.values().all(|failed| now.since(failed.last_at) > REMEMBERED));
        let old: Vec<Work> = old.map(|(work, _)| work.clone()).collect();
        for work in &old {
            self.0.remove(work);
        }
    }
}

/// Single runs are the same work if they have the same image and program.
fn hash_of_program(job: &Job) -> u64 {
    let mut hasher = DefaultHasher::new();
    for task in job.groups.iter().flat_map(|group| &group.tasks) {
        (task.image(), task.command_and_args().next()).hash(&mut hasher);
    }
    hasher.finish()
}

impl State {
    /// `None` unless the job is an unfinished run of a parent or of an image. A job with steps has none either, because `apply` ends a step
    /// at its failure.
    pub fn work_of(&self, job: &Job, group: &Text) -> Option<Work> {
        let is_unfinished = || self.runs.tracked.get(&job.key).is_some_and(|run| !run.status.has_ended());
        if job.job_type != JobType::Batch || !is_unfinished() || self.has_steps(&job.key) {
            return None;
        }
        let (parent, template) = self.template_of(job)?;
        let batch = job.batch_item().map(|item| (item.batch.clone(), item.attempt));
        Some(Work { parent, template, batch, group: group.clone() })
    }

    /// [`Work::parent`] and [`Work::template`] of a run.
    pub(crate) fn template_of(&self, job: &Job) -> Option<(JobKey, u64)> {
        let Some(parent) = job.parent() else {
            let of_batch = job.run.as_ref().filter(|spec| spec.batch.is_some()).map(|spec| u64::from(spec.template));
            let template = of_batch.or_else(|| job.is_image_run().then(|| hash_of_program(job)))?;
            return Some((JobKey::new(job.key.namespace.clone(), IMAGE_RUNS), template));
        };
        let current = self.specifications.range((parent.clone(), 0)..=(parent.clone(), job.create_index)).next_back();
        let version = current.map_or(0, |((_, index), _)| *index);
        Some((parent, version))
    }

    /// The nodes on which the last start of the work has failed.
    pub fn failed_starts(&self, work: &Work) -> impl Iterator<Item = (NodeId, &FailedStarts)> + use<'_> {
        self.start_failures.0.get(work).into_iter().flatten().map(|(node, failed)| (*node, failed))
    }

    pub fn work_with_failed_starts(&self) -> impl Iterator<Item = &Work> {
        self.start_failures.0.keys()
    }

    /// To be called when an allocation was replaced.
    pub(crate) fn count_start(&mut self, before: &Allocation, after: &Allocation) {
        let failed_task = after.failed_start().filter(|_| !before.is_terminal());
        let may_end_failures = !self.start_failures.0.is_empty() && after.has_started_task() && !before.has_started_task();
        if failed_task.is_none() && !may_end_failures {
            return;
        }
        let Some(job) = self.jobs.get(&after.job.key) else { return };
        let Some(work) = self.work_of(job, &after.group) else { return };
        match failed_task {
            Some(task) => {
                let cause = condition::cause(task, Some(&**job)).map_or_else(|| after.client_description.clone(), Text::from);
                self.start_failures.add_failure(work, after, cause);
            }
            None => self.start_failures.add_success(&work, after.node_id),
        }
    }
}
