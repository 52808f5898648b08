//! Gives new instances the images that their group already runs.
//!
//! A tag may have moved since the job was deployed. A drain, a reboot or the loss of a node must not deploy what it stands for now.
//!
//! If the next node cannot download the image, a drain waits, but the replacement of a lost instance uses the tag. If an update leaves some
//! instances of a tag running, its new ones get the same digest. The tag is also resolved again after `alloc stop` and
//! `job restart -reschedule`. The digests that a rollback restores apply, even with `latest` or `force_pull`, until the job is stopped or
//! changes in more than counts. Imported images and names with `${...}` have no recorded digest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::reconcile::{Comparison, Difference};
use pannier_model::plan::Placement;
use pannier_model::{AllocId, Allocation, Job, StopReason};

/// Sets [`Placement::digests`]. `allocations` are those of the job.
pub fn pass_on(job: &Job, allocations: &[Arc<Allocation>], comparison: &mut Comparison<'_>, placements: &mut [Placement]) {
    if job.release.is_none() || placements.is_empty() {
        return;
    }
    let mut by_group: BTreeMap<&str, Vec<&Allocation>> = BTreeMap::new();
    for row in allocations {
        by_group.entry(&row.group).or_default().push(row);
    }
    for (name, mut rows) in by_group {
        let Some(group) = job.group(name).filter(|group| !group.run_once) else { continue };
        rows.sort_by_key(|row| (row.create_index, row.id));
        let newest: BTreeMap<u32, AllocId> = rows.iter().map(|row| (row.index, row.id)).collect();
        let refreshed: BTreeSet<AllocId> = rows.iter().filter(|row| needs_new_images(row)).map(|row| row.id).collect();
        for placement in placements.iter_mut().filter(|placement| *placement.group == *name) {
            let mut replaced = placement.runs.iter().filter_map(|run| run.previous.or_else(|| newest.get(&run.first_index).copied()));
            if replaced.any(|id| refreshed.contains(&id)) {
                continue;
            }
            let is_newest_version = placement.job.modify_index == job.job_modify_index;
            let candidates =
                || rows.iter().filter(|row| !row.endpoints.digests.is_empty() && (is_newest_version || row.job == placement.job));
            // The next node has downloaded the image of a moved instance, which may differ from that of the newest one.
            let moved = placement.runs.iter().find_map(|run| run.previous);
            let source = candidates().find(|row| Some(row.id) == moved && row.job == placement.job).or_else(|| candidates().next_back());
            let Some(source) = source.filter(|row| !needs_new_images(row) && !was_retired(row)) else { continue };
            if source.job == placement.job || comparison.difference(&source.job, group) != Difference::Destructive {
                placement.digests = source.endpoints.digests.clone();
            }
        }
    }
}

/// A user has stopped the instance, or its image may be the cause of its failure.
fn needs_new_images(row: &Allocation) -> bool {
    row.desired_transition.is_requested || row.has_failed()
}

/// Whether a change of the job has ended the instance, such as a stop or a lower count.
fn was_retired(row: &Allocation) -> bool {
    matches!(StopReason::of(row), Some(StopReason::NotNeeded | StopReason::Updated | StopReason::CanaryOver))
}
