//! "kept", and the part of "one writer" about the `VOLUME` of an image. A task with files outside of volumes writes one when it starts.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Breach, Violation};
use crate::scenario::{Act, Feature, JobAct};
use crate::tasks::{End, Status, Task};
use crate::world::World;

/// The time in which a node notices a write, and tells the servers.
const REPORT_TIME: Duration = Duration::from_secs(10);

fn file_name(task: usize) -> String {
    format!("written-by-{task}")
}

/// The task is not among those of `world` yet.
pub fn begin(world: &mut World, task: &Task) {
    let Some(directory) = &task.own_files else { return };
    if let Some(violation) = check_start(world, task, directory) {
        world.report(violation);
    }
    fs::write(directory.join(file_name(world.tasks.len())), "data").unwrap();
}

/// A sticky disk is not checked: a replacement gets it only if that is possible.
fn check_start(world: &World, task: &Task, directory: &Path) -> Option<Violation> {
    let is_earlier = |other: &Task| other.own_files.is_some() && (other.app, other.instance) == (task.app, task.instance);
    if !world.app(task.app).has(Feature::ImageVolume) {
        return None;
    }
    let number = world.tasks.iter().rposition(is_earlier)?;
    let previous = &world.tasks[number];
    if directory.join(file_name(number)).exists() || is_excused(world, previous) {
        return None;
    }
    Some(Violation::of_task(Breach::StartedEmpty, task, format_args!("starts without the files of {previous}")))
}

fn is_excused(world: &World, previous: &Task) -> bool {
    // These acts remove an instance. Its successor is a new one.
    if world.has_ordered(previous.app, &[JobAct::Stop, JobAct::Scale, JobAct::EditCount, JobAct::Rename, JobAct::EditName]) {
        return true;
    }
    let episodes = || world.episodes_since(previous.started_at);
    let faults = || episodes().filter(|episode| episode.act.is_fault());
    let is_unreported = faults().any(|fault| fault.from < previous.started_at + REPORT_TIME);
    // The successor may have got its place before the fault, which has then kept it from fetching the files.
    let has_ended_by_itself = matches!(previous.status, Status::Stopping | Status::Ended(End::Stopped | End::Crashed));
    let is_given_up = episodes().any(|episode| episode.act.is_drain() || episode.act == Act::Job(JobAct::Restart));
    is_unreported || (faults().next().is_some() && (has_ended_by_itself || is_given_up))
}

/// Whether the data of an instance is on this machine.
pub fn is_on(world: &World, app: usize, instance: u32, machine: usize) -> bool {
    let last = world.instances(app).filter(|task| task.instance == instance).last();
    world.app(app).has(Feature::ImageVolume) && last.is_some_and(|task| task.machine == machine)
}

/// To be called after a collection of the ended allocations. Each file must be with an allocation, or in a copy that users see.
pub fn conclude(world: &mut World, root: &Path) {
    let mut files = BTreeMap::new();
    list_files(root, &mut files);
    let state = std::sync::Arc::clone(&world.state);
    let is_dead = |path: &Path| world.death().is_some_and(|death| path.starts_with(root.join(format!("machine-{}", death.machine))));
    let is_shown = |path: &PathBuf| {
        let is_in_copy = state.listed_copies().any(|listed| path.starts_with(&*listed.copy.path));
        is_in_copy || is_dead(path) || state.allocations().any(|row| path.to_string_lossy().contains(&row.id.to_string()))
    };
    let violation = world.tasks.iter().enumerate().filter(|(_, task)| task.own_files.is_some()).find_map(|(number, task)| {
        match files.get(&file_name(number)) {
            None => Some(Violation::of_task(Breach::FilesDeleted, task, "has written a file that no machine has any more")),
            Some(paths) if paths.iter().any(is_shown) => None,
            Some(paths) => {
                Some(Violation::of_task(Breach::FilesHidden, task, format_args!("has a file in {paths:?}, which no list shows")))
            }
        }
    });
    if let Some(violation) = violation {
        world.report(violation);
    }
}

fn list_files(directory: &Path, found: &mut BTreeMap<String, Vec<PathBuf>>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            list_files(&entry.path(), found);
        } else {
            found.entry(entry.file_name().to_string_lossy().into_owned()).or_default().push(entry.path());
        }
    }
}
