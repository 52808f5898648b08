//! Tells new instances in which tasks the `HEALTHCHECK` of the image has passed before.
//!
//! Such a check may not suit the command of a task, so it only counts once it has passed. That result holds for as long as the command
//! stays the same. A release or a move then waits for the check before it stops the old instance.
//!
//! With such a check, each new container gets five minutes for its start.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::view::StateView;
use pannier_model::plan::Placement;
use pannier_model::{Allocation, Job, JobRef, Task, Text};

/// The keys of a task's `config` that say what its container runs.
const COMMAND_KEYS: [&str; 3] = ["entrypoint", "command", "args"];

/// Sets [`Placement::proven_checks`]. `allocations` are those of the job.
pub fn pass_on(view: &dyn StateView, job: &Job, allocations: &[Arc<Allocation>], placements: &mut [Placement]) {
    let mut tasks = job.groups.iter().flat_map(|group| &group.tasks);
    if job.job_type.is_batch() || placements.is_empty() || !tasks.any(|task| task.config.get("image").is_some()) {
        return;
    }
    let proofs = proofs(allocations);
    for placement in placements {
        let group = &placement.group;
        let mut tasks = BTreeSet::new();
        for Proof { version, task, .. } in proofs.iter().filter(|proof| proof.group == group) {
            let Some((earlier, placed)) = view.job_spec(version).zip(view.job_spec(&placement.job)) else { continue };
            let both = find_task(&earlier, group, task).zip(find_task(&placed, group, task));
            if both.is_some_and(|(earlier, placed)| has_same_check(earlier, placed)) {
                tasks.insert(Text::clone(task));
            }
        }
        placement.proven_checks = tasks.into_iter().collect();
    }
}

/// A task whose health check has passed in this version of its job.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Proof<'a> {
    group: &'a Text,
    task: &'a Text,
    version: &'a JobRef,
}

fn proofs(allocations: &[Arc<Allocation>]) -> BTreeSet<Proof<'_>> {
    let mut proofs = BTreeSet::new();
    for row in allocations {
        let reported = row.task_states.iter().filter(|(task, state)| row.has_proven_check(task, state)).map(|(task, _)| task);
        proofs.extend(reported.chain(&row.proven_checks).map(|task| Proof { group: &row.group, task, version: &row.job }));
    }
    proofs
}

fn find_task<'a>(job: &'a Job, group: &str, task: &str) -> Option<&'a Task> {
    job.group(group)?.task(task)
}

/// Whether both run the same command, and leave its check to the image.
fn has_same_check(earlier: &Task, placed: &Task) -> bool {
    let declares_check = |task: &Task| task.config.get("healthcheck").is_some();
    !declares_check(earlier) && !declares_check(placed) && COMMAND_KEYS.iter().all(|key| earlier.config.get(key) == placed.config.get(key))
}
