//! Finds the steps that a new version does not run. It calls the function by which the state decides that.
//!
//! A migration runs again when a service has changed, unless the command names only services that do not need it, and with
//! `--force-recreate`. It also does so at the next `up` after a restore, and after the loss of an image's `VOLUME`. An old migration may
//! fail on a newer schema. So after the rollback of a later version, neither `down` nor a change of other services repeats it. Nor does it
//! run when the files of the last good release are deployed again after a failure without a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{DeployedJob, JobAction};
use pannier_model::release::Revert;
use pannier_model::workflow::{IndexSet, Step, StepGraph, steps_of_version};
use pannier_model::{Job, TaskGroup, Text};

/// The `run_once` services that keep an earlier success after this action, as when the job returns to its last stable version.
pub(super) fn skipped_steps(current: &DeployedJob, action: &JobAction) -> BTreeSet<Text> {
    let next = match action {
        JobAction::Register(submitted) => Job { release: None, ..submitted.job.clone() },
        JobAction::Revert(reversion) => {
            reversion.job.restored(&current.job, Revert { repeats_steps: reversion.repeats_steps, ..Revert::default() })
        }
        JobAction::Retry | JobAction::Stop => return BTreeSet::new(),
    };
    let stable = current.versions.iter().map(|version| &**version).find(|version| version.stable && !version.stop);
    let finished_in_stable = stable.map(|stable| stable.release_or_assumed().finished_steps).unwrap_or_default();
    let mut recorded: BTreeMap<&str, (&TaskGroup, Step)> = BTreeMap::new();
    for group in current.job.groups.iter() {
        let success = Step { ended: IndexSet::from(0..group.count), ..Step::default() };
        let in_stable = finished_in_stable.contains_key(&group.name).then(|| Arc::new(success.clone()));
        let step = if current.succeeded_steps.contains(&group.name) { success } else { Step::default() };
        recorded.insert(&*group.name, (group, Step { stable: in_stable, ..step }));
    }
    let earlier = |name: &str| recorded.get(name).map(|(group, step)| (*group, step));
    let steps = steps_of_version(&next, &StepGraph::of(&next), Some(&*current.job), stable, &earlier);
    let skipped = next.groups.iter().zip(steps).filter(|(group, step)| group.run_once && step.ended.count() >= group.count);
    skipped.map(|(group, _)| group.name.clone()).collect()
}
