//! "planned": no planned act takes more working instances away than the group's budget, and none goes on after a failure.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Breach, Violation};
use crate::scenario::{Act, Behaviour, Feature, JobAct, Kind, NodeAct, job_key};
use crate::tasks::Task;
use crate::world::{World, machine_of};

/// The cluster may not know all effects of a fault for this long.
const AFTERMATH: Duration = Duration::from_secs(45);

/// Keeps the number of instances up to date that the budget is taken from.
pub fn observe(world: &mut World) {
    for app in 0..world.apps.len() {
        // An instance and its successor may both work.
        let place = |task: &Task| if world.app(app).kind == Kind::System { task.machine } else { task.instance as usize };
        let is_regular = |task: &&Task| !is_additional(world, task);
        let working = world.working(app).filter(is_regular).map(place).collect::<BTreeSet<_>>().len();
        let peak = if is_excused(world, app) { working } else { working.max(world.apps[app].peak) };
        world.apps[app].peak = peak.min(wanted(world, app));
    }
}

/// The canary of a higher count has a place that the group gets only with its promotion.
fn is_additional(world: &World, task: &Task) -> bool {
    let Some(own) = world.state.allocation(task.allocation).filter(|own| own.is_canary()) else { return false };
    world.state.allocations_of_job(&own.job.key).all(|other| other.is_canary() || other.is_terminal() || other.index != own.index)
        && world.app(task.app).kind != Kind::System
}

pub fn check_stop(world: &mut World, task: &Task) {
    let app = task.app;
    if !world.app(app).kind.serves() || !world.works(task) || is_excused(world, app) {
        return;
    }
    if let Some(violation) = super::held::check_stop(world, task) {
        world.report(violation);
    }
    let peak = world.apps[app].peak.min(wanted(world, app));
    let left = world.working(app).count() - 1;
    if left + world.app(app).settings.max_parallel + world.app(app).tolerated_failures() + out_of_reach(world, task) < peak {
        world.report(Violation::of_task(Breach::TooManyStopped, task, format_args!("is stopped, which leaves {left} of {peak} working")));
    }
}

/// The number of broken instances that an act must leave alone: those on held machines, and those of later stages. It cannot wait for them.
fn out_of_reach(world: &World, stopped: &Task) -> usize {
    let pilots = world.pilots(stopped.app);
    let is_pilot = pilots.contains(&stopped.machine);
    let is_protected = |machine: usize| world.machines[machine].is_held || (is_pilot && !pilots.contains(&machine));
    let key = job_key(stopped.app);
    let protected = world.state.allocations_of_job(&key).filter(|other| other.is_current() && is_protected(machine_of(other.node_id)));
    protected.filter(|other| world.working(stopped.app).all(|task| task.allocation != other.id)).count()
}

fn wanted(world: &World, app: usize) -> usize {
    match world.job(app).filter(|job| !job.stop) {
        None => 0,
        Some(_) if world.app(app).kind == Kind::System => world.machines.len(),
        Some(job) => job.groups[0].count as usize,
    }
}

/// Whether a fault or the explicit word of a user may take instances away.
fn is_excused(world: &World, number: usize) -> bool {
    let app = world.app(number);
    let by_episode = world.episodes_within(AFTERMATH).any(|episode| match episode.act {
        Act::Fault(_) | Act::Node(NodeAct::DrainWithDeadline) => true,
        // The instances of a shared volume can only move together.
        Act::Node(NodeAct::Maintenance) if app.has(Feature::SharedVolume) => true,
        // So do the containers on the node of a project.
        Act::Node(NodeAct::Drain | NodeAct::Maintenance) if app.has(Feature::Project) => !app.has(Feature::Spread),
        Act::Node(NodeAct::Drain | NodeAct::Maintenance) => app.kind == Kind::System,
        Act::Job(JobAct::Stop | JobAct::Scale | JobAct::MoveVolume | JobAct::Restore) => episode.app == number,
        // The correction of a mistyped secret is the end of a fault.
        Act::Job(JobAct::ChangeSecret) => episode.app == number && world.has_ordered(number, &[JobAct::MistypeSecret]),
        _ => false,
    });
    let may_be_moving = app.has(Feature::LargeData) && world.has_ordered(number, &[JobAct::MoveVolume]);
    let has_late_crashes =
        world.instances(number).any(|task| world.behaviour(task) == Behaviour::CrashesLater && world.now < task.started_at + 2 * AFTERMATH);
    by_episode || may_be_moving || has_late_crashes
}
