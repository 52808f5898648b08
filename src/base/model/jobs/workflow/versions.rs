//! Decides which steps a new version of a job repeats.

use std::sync::Arc;

use crate::workflow::{Gate, IndexSet, Outcome, Step, StepGraph};
use crate::{Job, TaskGroup};

/// The key of a task's `meta` under which `compose up` notes the modify index of the task's variable.
pub const VARIABLE_INDEX_KEY: &str = "compose_variables";

/// The steps of the new version `job`, in the order of its groups.
///
/// `before` is the previous version, and `earlier` gives its group and step of a name. `stable` is the newest stable version.
///
/// - A `run_once` step starts over unless only counts have changed, or the job goes back to `stable` after a version that never was stable.
/// - A revert repeats no `run_once` step that has succeeded in its target, unless it asks for that.
/// - Neither do later versions, while the step is [superseded](Job::is_superseded).
/// - Any other step starts over if its work has changed, if the job was stopped, or if a step before it starts over.
/// - A `run_once` step that keeps its result waits again if a step before it starts over, and so do the steps after it.
/// - What has failed or was skipped is tried again.
pub fn steps_of_version<'a>(
    job: &Job,
    graph: &StepGraph,
    before: Option<&Job>,
    stable: Option<&Job>,
    earlier: &dyn Fn(&str) -> Option<(&'a TaskGroup, &'a Step)>,
) -> Vec<Step> {
    let fresh = Step { since: job.job_modify_index, ..Step::default() };
    let Some(before) = before else { return vec![fresh; job.groups.len()] };
    let is_same_version = before.differs_only_in_counts(job);
    let goes_back = !before.stable && stable.is_some_and(|stable| unmarked(stable).differs_only_in_counts(&unmarked(job)));
    let is_same_run = !before.stop && (before.job_type, &before.meta, &before.payload) == (job.job_type, &job.meta, &job.payload);
    let is_kept = |group: &TaskGroup| job.release.as_ref().is_some_and(|release| release.kept_steps.contains(&group.name));
    let keep = |group: &TaskGroup| match earlier(&group.name)? {
        (_, step) if group.run_once && (is_same_version || is_kept(group)) => Some(step.clone()),
        (_, step) if group.run_once => Some(Step { since: fresh.since, ..Step::clone(step.stable.as_ref().filter(|_| goes_back)?) }),
        (old, step) => (is_same_run && does_same_work(old, group)).then(|| step.clone()),
    };
    let keep_or_restore = |group: &TaskGroup| match job.revert().filter(|_| group.run_once) {
        Some(revert) if revert.repeats_steps => None,
        Some(_) => keep(group).filter(|step| step.ended.without(&step.failed).count() >= group.count).or_else(|| restored(job, group)),
        None => keep(group).or_else(|| restored(job, group).filter(|_| job.is_superseded(&group.name))),
    };
    let mut kept: Vec<Option<Step>> = job.groups.iter().map(keep_or_restore).collect();
    let mut changed: Vec<usize> = (0..kept.len()).filter(|position| kept[*position].is_none()).collect();
    while let Some(position) = changed.pop() {
        for &later in graph.dependents(position) {
            let is_new = match &mut kept[later] {
                Some(step) if job.groups[later].run_once => std::mem::take(&mut step.gate) != Gate::Waiting,
                step => step.take().is_some(),
            };
            changed.extend(is_new.then_some(later));
        }
    }
    let renew = |(group, step): (&TaskGroup, Option<Step>)| {
        let mut step = step.unwrap_or_else(|| fresh.clone());
        let excess = IndexSet::from(group.count..u32::MAX);
        (step.ended, step.failed) = (step.ended.without(&excess), step.failed.without(&excess));
        // The new version may have another reschedule policy. The instances are placed anew.
        step.retrying.clear();
        let is_settled =
            if job.runs_to_end(group) { step.outcome(job, group) == Some(Outcome::Succeeded) } else { step.gate == Gate::Open };
        if !is_settled {
            let finished_at = step.finished_at.filter(|_| group.run_once && !step.can_retry() && step.ended.count() >= group.count);
            step.wait_again();
            step.finished_at = finished_at;
        }
        step.stable = earlier(&group.name)
            .filter(|_| group.run_once)
            .and_then(|(_, old)| if before.stable { Some(Arc::new(Step { stable: None, ..old.clone() })) } else { old.stable.clone() });
        step
    };
    job.groups.iter().zip(kept).map(renew).collect()
}

/// The step as it has ended in the version that `job` restores.
fn restored(job: &Job, group: &TaskGroup) -> Option<Step> {
    let outputs = job.release.as_ref()?.finished_steps.get(&group.name)?.clone();
    let ended = IndexSet::from(0..group.count);
    Some(Step { since: job.job_modify_index, ended, outputs, finished_at: Some(job.submit_time), ..Step::default() })
}

fn does_same_work(old: &TaskGroup, new: &TaskGroup) -> bool {
    (&old.tasks, &old.meta, &old.networks, &old.volumes, old.run_once) == (&new.tasks, &new.meta, &new.networks, &new.volumes, new.run_once)
}

/// The job without [`VARIABLE_INDEX_KEY`], because a rollback gives the variables that it restores a new index. `run_once` groups keep the
/// key: their variables may have new values, and then they must run.
fn unmarked(job: &Job) -> Job {
    let mut job = job.clone();
    for task in job.groups.iter_mut().filter(|group| !group.run_once).flat_map(|group| group.tasks.iter_mut()) {
        task.meta.remove(VARIABLE_INDEX_KEY);
    }
    job
}
