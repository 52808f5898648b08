//! Finds renames and canaries that leave a sticky disk behind.
//!
//! Such a disk is passed on by the names of its job, group and tasks. A removal together with an addition counts as a rename.

use pannier_model::{Job, JobType};
use pannier_state::State;

const ADVICE: &str = "keep the name, or copy the files into a volume first";

/// A message for each disk that `job` may not get: from its running version, or else from one of the jobs that are `pruned` with it.
pub(crate) fn left_behind(state: &State, job: &Job, pruned: &[&Job]) -> Vec<String> {
    match state.job(&job.key) {
        Some(current) if !current.stop => renamed_parts(current, job),
        _ => pruned.iter().filter_map(|old| renamed_job(old, job)).collect(),
    }
}

/// A canary runs beside the owner of a disk, so it cannot take the disk over. The job is accepted, because the disk may be a cache.
pub(super) fn canary_warnings(job: &Job) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in &job.groups {
        let has_canaries = group.update.as_ref().is_some_and(|update| update.canary > 0);
        if job.job_type == JobType::Service && group.ephemeral_disk.sticky && has_canaries {
            warnings.push(format!(
                "a canary of the group {} starts with an empty sticky disk, and the files of the instance that it replaces are set aside: \
                 set `canary = 0`, or keep the files in a volume",
                group.name
            ));
        }
    }
    warnings
}

fn renamed_job(old: &Job, job: &Job) -> Option<String> {
    let is_rename = has_sticky_disk(old) && has_sticky_disk(job);
    is_rename.then(|| format!("no other job gets the sticky disk of the job {:?}: {ADVICE}", old.key.id))
}

fn has_sticky_disk(job: &Job) -> bool {
    job.groups.iter().any(|group| group.ephemeral_disk.sticky)
}

fn renamed_parts(current: &Job, job: &Job) -> Vec<String> {
    let adds_sticky_group = job.groups.iter().any(|group| group.ephemeral_disk.sticky && current.group(&group.name).is_none());
    let mut messages = Vec::new();
    for old in current.groups.iter().filter(|group| group.ephemeral_disk.sticky) {
        match job.group(&old.name) {
            // Replicas that are replaced one by one can pass it on, but that may depend on the free room.
            None if adds_sticky_group => {
                messages.push(format!("the new group may start without the sticky disk of the group {}: {ADVICE}", old.name));
            }
            Some(new) if new.tasks.iter().any(|task| old.task(&task.name).is_none()) => {
                for task in old.tasks.iter().filter(|task| new.task(&task.name).is_none()) {
                    messages.push(format!("no other task gets the directory `local` of the task {}.{}: {ADVICE}", old.name, task.name));
                }
            }
            _ => {}
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::fixtures;
    use pannier_model::policy::UpdateStrategy;

    fn version(group: &str, task: &str, is_sticky: bool) -> Job {
        let mut job = fixtures::job("db", JobType::Service, 1);
        job.groups[0].name = group.into();
        job.groups[0].tasks[0].name = task.into();
        job.groups[0].ephemeral_disk.sticky = is_sticky;
        job
    }

    #[test]
    fn a_renamed_group_or_task_leaves_a_sticky_disk() {
        for (group, task, is_sticky, expected) in [("g", "t", true, 0), ("h", "t", true, 1), ("g", "u", true, 1), ("h", "u", false, 0)] {
            let messages = renamed_parts(&version("g", "t", is_sticky), &version(group, task, is_sticky));
            assert_eq!(messages.len(), expected, "{messages:?}");
        }
    }

    #[test]
    fn canaries_with_a_sticky_disk_get_a_warning() {
        for (canary, is_sticky, expected) in [(1, true, 1), (0, true, 0), (1, false, 0)] {
            let mut job = version("g", "t", is_sticky);
            job.groups[0].update = Some(UpdateStrategy { canary, ..UpdateStrategy::default() });
            assert_eq!(canary_warnings(&job).len(), expected);
        }
    }

    #[test]
    fn a_renamed_job_counts_only_if_both_have_a_sticky_disk() {
        for (old, new) in [(true, true), (true, false), (false, true)] {
            assert_eq!(renamed_job(&version("g", "t", old), &version("g", "t", new)).is_some(), old && new);
        }
    }
}
