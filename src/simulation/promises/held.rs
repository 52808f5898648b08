//! "held": a node runs only the version that its hold, stage and window allow.

use std::time::Duration;

use super::{Breach, Violation, bad_settings};
use crate::faults::MAX_CLOCK_ERROR;
use crate::scenario::job_file::{WINDOW_OPENS, release_of};
use crate::scenario::{Act, Behaviour, Fault, Feature, JobAct, Kind, NodeAct, job_key};
use crate::tasks::Task;
use crate::world::{Episode, World, machine_of};
use pannier_model::Allocation;

/// A restart that has begun before a hold may last for this long.
const ORDER_TIME: Duration = Duration::from_secs(15);

/// Whether the task's machine has a hold that is older than this release.
fn is_held_against(world: &World, task: &Task, release: usize) -> bool {
    let mut holds =
        world.episodes_since(world.now).filter(|episode| episode.act == Act::Node(NodeAct::Hold) && episode.machine == task.machine);
    world.app(task.app).kind.serves() && holds.any(|hold| hold.from < world.releases[release].requested_at)
}

pub fn check_hold(world: &World, task: &Task) -> Option<Violation> {
    // The release may have migrated the instance's data, which has come to this machine since.
    let has_volume = world.app(task.app).has(Feature::Volume) || world.app(task.app).has(Feature::SharedVolume);
    let is_predecessor = |other: &Allocation| {
        let has_release = world.state.specification(&other.job).is_some_and(|job| release_of(job) == task.release);
        has_release && other.index == task.instance && other.group.starts_with("main") && machine_of(other.node_id) != task.machine
    };
    let key = job_key(task.app);
    let has_moved = world.state.allocations_of_job(&key).any(|other| is_predecessor(other));
    let follows_data = has_volume && world.app(task.app).kind == Kind::Service && has_moved;
    (is_held_against(world, task, task.release) && !follows_data)
        .then(|| Violation::of_task(Breach::HeldNodeChanged, task, "starts during a hold that is older than its release"))
}

/// For the stop of a working instance that no fault explains.
pub fn check_stop(world: &World, task: &Task) -> Option<Violation> {
    let is_drained = world.episodes.iter().any(|episode| episode.act.is_drain() && episode.machine == task.machine);
    if is_drained || world.has_ordered(task.app, &[JobAct::SwitchToStandby, JobAct::Scale, JobAct::EditCount]) {
        return None;
    }
    let is_hold = |episode: &&Episode| episode.act == Act::Node(NodeAct::Hold) && episode.machine == task.machine;
    let hold = world.episodes_since(world.now).find(is_hold)?;
    let allocation = world.state.allocation(task.allocation);
    // The canary of a service is an additional instance, and ends with its deployment.
    if world.app(task.app).kind == Kind::Service && allocation.is_some_and(|own| own.is_canary()) {
        return None;
    }
    let is_restart = allocation.is_some_and(|own| !own.is_server_terminal());
    let is_forbidden = if is_restart {
        let is_named = world.episodes.iter().any(|episode| episode.app == task.app && episode.restarted_machine() == Some(task.machine));
        !is_named && world.now > hold.from + ORDER_TIME && task.started_at < hold.from - hold.from.min(ORDER_TIME)
    } else {
        is_held_against(world, task, release_of(world.job(task.app)?))
    };
    is_forbidden.then(|| Violation::of_task(Breach::HeldNodeChanged, task, "is stopped for a release or a restart during a hold"))
}

pub fn check_turn(world: &World, task: &Task) -> Option<Violation> {
    let app = world.app(task.app);
    let previous = world.instances(task.app).filter(|other| other.machine == task.machine).last()?;
    if task.release <= previous.release {
        return None;
    }
    // The instances that a higher count adds replace nothing, so they wait for no turn.
    let is_first_of_its_name = world.state.allocation(task.allocation).is_some_and(|own| own.history.previous.is_none());
    if app.kind == Kind::Service && is_first_of_its_name && world.has_ordered(task.app, &[JobAct::EditCount]) {
        return None;
    }
    // An instance that has failed or was stopped is replaced at once.
    let is_disturbed = world.episodes.iter().any(|episode| episode.act.is_fault() || episode.act.is_drain());
    let may_have_ended = is_disturbed || world.has_ordered(task.app, &[JobAct::Stop, JobAct::MistypeSecret]);
    if app.has(Feature::Windows) && world.now < WINDOW_OPENS && world.behaviour(previous) == Behaviour::Good && !may_have_ended {
        return Some(Violation::of_task(Breach::WindowIgnored, task, "starts before the window"));
    }
    let pilots = world.pilots(task.app);
    // A clock that is set forward shortens the observation.
    let mut episodes = world.episodes_since(world.releases[task.release].requested_at);
    let skipped = if episodes.any(|episode| episode.act == Act::Fault(Fault::WrongClock)) { 2 * MAX_CLOCK_ERROR } else { Duration::ZERO };
    let observation = app.settings.observe.duration().saturating_sub(skipped);
    let is_observed = |other: &Task| other.release == task.release && other.started_at + observation <= world.now;
    let passed = pilots.iter().filter(|pilot| world.instances(task.app).any(|other| other.machine == **pilot && is_observed(other)));
    let has_passed = world.releases[task.release].is_approved || passed.count() >= app.settings.min_healthy.min(pilots.len()).max(1);
    // The instances of a service may all be elsewhere, and a drained pilot has none.
    let is_drained = world.episodes.iter().any(|episode| episode.act.is_drain() && pilots.contains(&episode.machine));
    let is_early = app.has(Feature::Stages) && app.kind == Kind::System && !is_drained && !pilots.contains(&task.machine) && !has_passed;
    is_early.then(|| Violation::of_task(Breach::StageSkipped, task, "starts before the pilot was observed"))
}

/// No pilot works with a mistyped secret, so no other machine may be restarted for it.
pub fn check_secret(world: &World, task: &Task) -> Option<Violation> {
    let app = world.app(task.app);
    let pilots = world.pilots(task.app);
    if app.kind != Kind::System || pilots.is_empty() || pilots.contains(&task.machine) || !task.has_mistyped_secret() {
        return None;
    }
    let earlier = || world.instances(task.app).filter(|earlier| earlier.allocation == task.allocation);
    let was_healthy = earlier().last().is_some_and(|last| bad_settings::was_healthy(world, last));
    // An instance that was healthy keeps its version through a crash or a reboot. One that keeps failing may try the newest.
    let keeps_version = |fault: Fault| was_healthy && (fault == Fault::Crashes || fault.ends_agent() || fault.cuts_network());
    let has_other_reason = world.episodes.iter().any(|episode| match episode.act {
        Act::Job(act) => episode.app == task.app && act != JobAct::MistypeSecret,
        Act::Fault(_) => episode.fault_of(task.machine).is_some_and(|fault| !keeps_version(fault)),
        Act::Node(_) => true,
        Act::Neighbour(_) | Act::Upgrade(_) => false,
    });
    let is_restart = earlier().any(|earlier| !earlier.has_mistyped_secret());
    (is_restart && !has_other_reason).then(|| Violation::of_task(Breach::StageSkipped, task, "gets a secret that no pilot has passed"))
}
