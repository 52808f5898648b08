//! A task starts only after those that it needs, and within `max_running`. A move stops no task that is still needed.

use std::time::Duration;

use super::{Breach, Violation};
use crate::scenario::job_file::{MAX_RUNNING, release_of};
use crate::scenario::{Act, Behaviour, Fault, Feature, JobAct, NodeAct, job_key};
use crate::tasks::{Role, Status, Task};
use crate::world::World;
use pannier_model::restart::Restart;
use pannier_model::{DeploymentStatus, JobKey, namespace};

/// The cluster may still be repairing the effects of a step for this long.
const AFTERMATH: Duration = Duration::from_secs(50);

pub fn check_prestart(world: &World, task: &Task) -> Option<Violation> {
    let booted_at = world.machines[task.machine].booted_at;
    let has_prepared = |other: &Task| {
        other.role == Role::Prepare && other.allocation == task.allocation && other.has_succeeded() && other.started_at >= booted_at
    };
    let is_early = world.app(task.app).has(Feature::Hooks) && !world.tasks.iter().any(has_prepared);
    is_early.then(|| Violation::of_task(Breach::StartedUnprepared, task, "starts, and its prestart task has not run since the boot"))
}

pub fn check_dependency(world: &World, task: &Task) -> Option<Violation> {
    let has_migrated = |other: &Task| other.role == Role::Migrate && other.release == task.release && other.has_succeeded();
    let is_early = world.app(task.app).has(Feature::DependsOn) && !world.tasks.iter().any(has_migrated);
    is_early.then(|| Violation::of_task(Breach::StartedBeforeDependency, task, "starts before its migration has succeeded"))
}

/// Whether the application is in one good release, and only reboots and moves without a deadline have affected it lately.
fn has_only_moves(world: &World, app: usize) -> bool {
    let is_orderly = world.episodes_within(AFTERMATH).all(|episode| match episode.act {
        Act::Node(act) => act != NodeAct::DrainWithDeadline,
        Act::Job(JobAct::MoveVolume | JobAct::SwitchToStandby | JobAct::Read) | Act::Neighbour(_) | Act::Upgrade(_) => true,
        Act::Job(_) => episode.app != app,
        Act::Fault(fault) => fault == Fault::Reboot && world.app(app).has(Feature::Dependent),
    });
    let Some(release) = world.job(app).filter(|job| !job.stop).map(|job| release_of(job)) else { return false };
    let is_whole =
        world.tasks.iter().all(|task| task.app != app || task.role == Role::Companion || !task.is_alive() || task.release == release);
    let is_deployed = world.deployment(app).is_none_or(|row| row.status == DeploymentStatus::Successful);
    let key = job_key(app);
    let is_restarting = world.state.objects::<Restart>().any(|restart| restart.job == key && restart.is_running());
    is_orderly && is_whole && is_deployed && !is_restarting && world.releases[release].behaviour == Behaviour::Good
}

pub fn check_dependent_start(world: &mut World, task: &Task) {
    if task.role != Role::Worker || !world.app(task.app).has(Feature::Dependent) {
        return;
    }
    // A rollback may spare the main service, which then keeps a later release.
    let leads_release = world.instances(task.app).all(|main| main.release < task.release);
    let leads_move = has_only_moves(world, task.app) && world.working(task.app).all(|main| main.machine != task.machine);
    if leads_release || leads_move {
        world.report(Violation::of_task(Breach::StartedBeforeDependency, task, "starts before the service that it depends on"));
    }
}

pub fn check_stop(world: &mut World, task: &Task) {
    if !world.works(task) || !has_only_moves(world, task.app) {
        return;
    }
    let app = world.app(task.app);
    let is_dependent = |other: &Task| other.app == task.app && other.role == Role::Worker && other.machine == task.machine;
    let has_dependent = app.has(Feature::Dependent) && world.tasks.iter().any(|other| is_dependent(other) && other.is_alive());
    let starts_first = app.has(Feature::BlueGreen) && !app.has(Feature::Project);
    let has_successor = world.state.allocation(task.allocation).is_some_and(|own| own.history.next.is_some());
    let is_relieved = world.working(task.app).any(|other| other.instance == task.instance && other.allocation != task.allocation);
    if has_dependent {
        world.report(Violation::of_task(Breach::StoppedWhileNeeded, task, "is stopped before its dependent has ended"));
    } else if starts_first && has_successor && !is_relieved {
        world.report(Violation::of_task(Breach::StoppedWhileNeeded, task, "is stopped before its successor works"));
    }
}

/// A cancelled run gives up its turn before its node learns of the cancellation.
fn is_cancelled(world: &World, task: &Task) -> bool {
    let key = JobKey::new(namespace::DEFAULT, task.job.as_str());
    world.state.job(&key).is_some_and(|job| job.stop && job.batch_item().is_some())
}

/// An instance on a machine that has had a fault may run beside its replacement.
pub fn check_limit(world: &World, task: &Task) -> Option<Violation> {
    let is_certain = |task: &Task| world.episodes.iter().all(|episode| episode.fault_of(task.machine).is_none());
    let is_same_instance = |other: &Task| other.job == task.job && other.instance == task.instance;
    let counts =
        |other: &&Task| other.status == Status::Running && other.release == task.release && is_certain(other) && !is_same_instance(other);
    let others = world.instances(task.app).filter(counts).filter(|other| !is_cancelled(world, other)).count();
    let is_too_many =
        world.app(task.app).has(Feature::MaxRunning) && is_certain(task) && !is_cancelled(world, task) && others >= MAX_RUNNING;
    is_too_many.then(|| Violation::of_task(Breach::TooManyRunning, task, format_args!("starts beside {others} others")))
}
