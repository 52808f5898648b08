//! "owned": a task gets only what belongs to its job.

use super::{Breach, Violation};
use crate::scenario::Feature;
use crate::tasks::Task;
use crate::world::World;

pub fn check(world: &World, task: &Task) -> Option<Violation> {
    let has_own_secret = task.secret.as_ref().is_some_and(|secret| secret.starts_with(&format!("app-{}-", task.app)));
    if world.app(task.app).has(Feature::Template) && !has_own_secret {
        return Some(Violation::of_task(Breach::ForeignResource, task, format_args!("has the secret {:?}", task.secret)));
    }
    if !world.app(task.app).has(Feature::Device) {
        return None;
    }
    let other = world.tasks.iter().find(|other| other.is_alive() && other.device == task.device)?;
    Some(Violation::of_task(Breach::ForeignResource, task, format_args!("has the device {:?}, as has {other}", task.device)))
}
