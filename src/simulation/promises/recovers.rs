//! "recovers" and "whole": when the faults have ended, everything that can run runs again, in one release, without a person.

use std::collections::BTreeSet;
use std::time::Duration;

use super::confirmed::is_automatic;
use super::{Breach, Violation, batches, consensus, sources, told, upgrades, whole};
use crate::machine::Machine;
use crate::scenario::job_file::{SIDE, release_of};
use crate::scenario::{Act, Behaviour, Feature, JobAct, Kind, job_key};
use crate::tasks::{Role, Task};
use crate::world::{World, machine_of, node_id};
use pannier_model::condition::ConditionKind;
use pannier_model::restart::{Restart, Wait};
use pannier_model::{AllocClientStatus, Deployment, DeploymentStatus, EvalStatus, EvalTrigger, Evaluation, Job};

/// The time after which a node that has returned gets work again.
const RETURN_TIME: Duration = Duration::from_secs(10);

/// A fault can fail a deployment that begins this long after its end.
const AFTERMATH: Duration = Duration::from_secs(120);

/// Why the cluster is not well yet.
pub fn problems(world: &World, machines: &[Machine]) -> Vec<Violation> {
    if let Some(reason) = consensus::unsettled(world, machines).or_else(|| unsettled(world)).or_else(|| upgrades::unsettled(world)) {
        return vec![Violation::new(Breach::Unsettled, reason)];
    }
    (0..world.apps.len())
        .filter_map(|app| problem_of(world, app).or_else(|| problem_of_project(world, machines, app)).or_else(|| untrue_status(world, app)))
        .collect()
}

/// Ends the story of a cluster that has recovered.
pub fn conclude(world: &mut World) {
    for app in 0..world.apps.len() {
        let count = world.job(app).map_or(0, |job| job.groups[0].count);
        let lost = (0..count).filter(|instance| !can_run(world, app, *instance)).count();
        let excuse = if lost > 0 { format!("; {lost} cannot run without the dead machine") } else { String::new() };
        let working = world.working(app).count();
        world.tell(format_args!("in the end, {working} instances of app-{app} work{excuse}"));
    }
}

fn unsettled(world: &World) -> Option<String> {
    if world.open_steps > 0 {
        return Some("a user still waits for a response".to_owned());
    }
    if let Some(machine) =
        world.living_machines().find(|machine| !world.state.node(node_id(*machine)).is_some_and(|node| node.is_placeable()))
    {
        return Some(format!("node-{machine} takes no work"));
    }
    let is_old = |time| crate::os::START_TIME + world.now > time + Duration::from_secs(300);
    // The cluster cannot know that a disconnected machine is dead.
    let awaits_return = |row: &Evaluation| row.trigger == EvalTrigger::MaxDisconnectTimeout && world.death().is_some();
    let open =
        world.state.open_evaluations().find(|row| row.status != EvalStatus::Blocked && is_old(row.create_time) && !awaits_return(row))?;
    Some(format!("an evaluation is open: {open:?}"))
}

fn problem_of(world: &World, app: usize) -> Option<Violation> {
    if let Some(violation) = sources::problem(world, app).or_else(|| batches::unfinished(world, app)).or_else(|| open_run(world, app)) {
        return Some(violation);
    }
    let job = world.job(app)?;
    let mut volumes = (0..job.groups[0].count).filter_map(|instance| world.volume(app, instance));
    if let Some(volume) = volumes.find(|volume| volume.operation.is_some() || volume.is_held) {
        return Some(Violation::of_app(Breach::Unsettled, app, format_args!("its volume is still busy: {:?}", volume.operation)));
    }
    if job.stop {
        let task = world.instances(app).find(|task| task.is_alive())?;
        return Some(Violation::of_task(Breach::TooManyInstances, task, "runs although its job is stopped"));
    }
    match world.app(app).kind {
        Kind::Service | Kind::System => problem_of_service(world, app, job),
        Kind::LowPriority => unused_machine(world, app),
        _ => missing_run(world, app, job).map(|run| Violation::of_app(Breach::UnfinishedRun, app, format_args!("{run} has not succeeded"))),
    }
}

/// A dispatched or scheduled run ends when its task has succeeded.
fn open_run(world: &World, app: usize) -> Option<Violation> {
    let has_succeeded = |run: &Job| world.instances(app).any(|task| *task.job == *run.key.id && task.has_succeeded());
    let parent = job_key(app);
    let run = world.state.children(&parent).find(|run| world.state.unfinished_status(run).is_some() && has_succeeded(run))?;
    Some(Violation::of_app(Breach::UnfinishedRun, app, format_args!("{} has not ended, although its task has succeeded", run.key.id)))
}

/// A release rightly waits for a person if its volume is gone.
fn problem_of_project(world: &World, machines: &[Machine], app: usize) -> Option<Violation> {
    let job = world.job(app).filter(|_| world.app(app).has(Feature::Project) && can_run(world, app, 0))?;
    whole::problem(world, machines, app, job)
}

/// A job that was preempted returns to each machine that has become empty.
fn unused_machine(world: &World, app: usize) -> Option<Violation> {
    let is_empty = |machine: &usize| !world.tasks.iter().any(|task| task.machine == *machine && task.is_alive());
    let machine = world.living_machines().find(is_empty)?;
    Some(Violation::of_app(Breach::TooFewInstances, app, format_args!("it does not use the empty machine {machine}")))
}

/// A switch goes back if its instance fails on the standby. There is no instance to show that while the job is stopped, and there may be
/// none between two names of its group.
fn was_switched_without_image(world: &World, app: usize, instance: u32) -> bool {
    let lacks_image = world.volume(app, instance).is_some_and(|volume| !world.can_have_images(machine_of(volume.node), app));
    let was_moved = world.has_ordered(app, &[JobAct::SwitchToStandby, JobAct::MoveVolume]);
    lacks_image && was_moved && world.has_ordered(app, &[JobAct::EditName, JobAct::Stop])
}

/// Whether the data of an instance has outlived the death of a machine.
fn can_run(world: &World, app: usize, instance: u32) -> bool {
    if was_switched_without_image(world, app, instance) {
        return false;
    }
    let Some(death) = world.death() else { return true };
    if !world.living_machines().any(|machine| world.can_have_images(machine, app)) {
        return false;
    }
    if super::kept::is_on(world, app, instance, death.machine) {
        return false;
    }
    let has_volume = world.app(app).has(Feature::Volume) || world.app(app).has(Feature::SharedVolume);
    let Some(volume) = world.volume(app, instance).filter(|volume| has_volume && machine_of(volume.node) == death.machine) else {
        return true;
    };
    // A standby that the quorum needs takes over only by force.
    if world.servers < 3 && volume.standby.as_ref().is_some_and(|standby| standby.is_unleased) {
        return false;
    }
    let history = world.volumes.get(&*volume.name).filter(|history| history.last_machine(world) == Some(death.machine));
    world.app(app).fails_over() && history.is_some_and(|history| history.has_usable_copy(world, app, death.from))
}

fn problem_of_service(world: &World, number: usize, job: &Job) -> Option<Violation> {
    let app = world.app(number);
    let working: Vec<&Task> = world.working(number).filter(|task| world.behaviour(task) != Behaviour::CrashesLater).collect();
    let count = job.groups[0].count;
    let (least, most) = if app.kind == Kind::System {
        (world.living_machines().count(), world.living_machines().count())
    } else {
        ((0..count).filter(|instance| can_run(world, number, *instance)).count(), count as usize)
    };
    let violation = |breach, text: String| Some(Violation::of_app(breach, number, text));
    if working.len() + told::awaiting_promotion(world, number) < least && !awaits_owner(world, number, job) {
        return violation(Breach::TooFewInstances, format!("{} of {least} instances work", working.len()));
    }
    if least == 0 && world.death().is_some_and(|death| world.now < death.from + told::OUTAGE) {
        return violation(Breach::Unsettled, "its outage is too young to need a condition".to_owned());
    }
    // A release rightly waits for a person if its pilot or a volume is gone.
    if least < most || world.has_dead_pilot(number) {
        return None;
    }
    let status = world.deployment(number).map(|row| row.status);
    if status.is_some_and(DeploymentStatus::is_active) {
        return violation(Breach::Unsettled, "its deployment does not end".to_owned());
    }
    // Without `auto_revert`, a failed deployment leaves the job between two versions, and with its canaries.
    if status == Some(DeploymentStatus::Failed) && !app.goes_back() {
        return None;
    }
    let places: BTreeSet<usize> =
        working.iter().map(|task| if app.kind == Kind::System { task.machine } else { task.instance as usize }).collect();
    if working.len() > most || places.len() < working.len() {
        return violation(Breach::TooManyInstances, format!("{} tasks work as {} of {most} instances", working.len(), places.len()));
    }
    let sides = world.tasks.iter().filter(|task| task.app == number && task.role == Role::Side && task.is_alive()).count();
    if sides != usize::from(job.group(SIDE).is_some()) {
        return violation(Breach::MixedReleases, format!("{sides} tasks of the side group run, against release {}", release_of(job)));
    }
    // A release names the nodes that it has left out within `max_failures`.
    let spared = world.deployment(number).and_then(|row| row.progress).map_or(0, |progress| progress.failures as usize);
    let mut behind = working.iter().filter(|task| task.release != release_of(job) && !has_gone_back(world, task, job));
    if let Some(task) = behind.nth(spared.min(app.tolerated_failures())) {
        return Some(Violation::of_task(Breach::MixedReleases, task, format_args!("is not replaced by release {}", release_of(job))));
    }
    let mut restarts = world.state.objects::<Restart>().filter(|restart| restart.job == job.key && restart.is_running());
    if let Some(restart) = restarts.find(|restart| !awaits_dead_machine(world, restart)) {
        return violation(Breach::Unsettled, format!("its restart does not end: {:?}", restart.wait));
    }
    if world.death().is_none() && world.state.evaluations_of_job(&job.key).any(|evaluation| evaluation.status == EvalStatus::Blocked) {
        return violation(Breach::Unsettled, "an evaluation stays blocked, although all instances work".to_owned());
    }
    let outdated = working.iter().find(|task| !app.has(Feature::Project) && task.secret != world.apps[number].requests.secret)?;
    Some(Violation::of_task(Breach::OldSecret, outdated, "does not get the new secret"))
}

/// Whether the task's node has returned from the job's release for a real cause, and a condition tells the owner.
fn has_gone_back(world: &World, task: &Task, job: &Job) -> bool {
    let release = release_of(job);
    let is_bad = world.releases[release].behaviour != Behaviour::Good;
    let has_cause = is_bad || whole::has_met_fault(world, release) || world.has_ordered(task.app, &[JobAct::MistypeSecret]);
    let is_named = world.state.reverted_nodes(job).contains_key(&node_id(task.machine));
    let is_told = || told::conditions(world, task.app).iter().any(|condition| condition.kind == ConditionKind::NodeReverted);
    world.app(task.app).goes_back() && has_cause && is_named && is_told()
}

/// The cluster cannot know that a disconnected machine is dead, or that its instance has failed for a cause of its own.
fn awaits_dead_machine(world: &World, restart: &Restart) -> bool {
    let Some(death) = world.death() else { return false };
    match restart.wait {
        Some(Wait::Node { .. }) => true,
        Some(Wait::Failure { alloc, .. }) => world.state.allocation(alloc).is_some_and(|own| machine_of(own.node_id) == death.machine),
        _ => false,
    }
}

/// The current deployment, if it has failed although its release is good.
fn failed_good_deployment<'a>(world: &'a World, app: usize, job: &Job) -> Option<&'a Deployment> {
    let deployment: &Deployment = world.deployment(app)?;
    (deployment.status == DeploymentStatus::Failed && world.releases[release_of(job)].behaviour == Behaviour::Good).then_some(deployment)
}

fn was_disturbed(world: &World, deployment: &Deployment) -> bool {
    let mut meanwhile = world.episodes_since(deployment.create_time.since(crate::os::START_TIME).saturating_sub(AFTERMATH));
    meanwhile.any(|episode| episode.act.is_fault() || episode.act.is_drain())
}

/// As in Nomad, a failed deployment places no more instances, and its failed ones are not replaced. A condition has to tell the owner.
fn awaits_owner(world: &World, app: usize, job: &Job) -> bool {
    let is_attended = !world.app(app).goes_back() && !is_automatic(job);
    let has_failed = failed_good_deployment(world, app, job).is_some_and(|failed| was_disturbed(world, failed));
    is_attended && has_failed && !told::conditions(world, app).is_empty()
}

fn missing_run(world: &World, app: usize, job: &Job) -> Option<String> {
    let has_succeeded = |is_it: &dyn Fn(&Task) -> bool| world.instances(app).any(|task| task.has_succeeded() && is_it(task));
    let release = release_of(job);
    let may_have_failed = world.app(app).reschedule_delay().is_none() && world.episodes.iter().any(|episode| episode.act.is_fault());
    match world.app(app).kind {
        Kind::Batch | Kind::Parameterized if may_have_failed && !world.app(app).has(Feature::Batches) => None,
        Kind::Batch if (0..job.groups[0].count).any(|instance| !can_run(world, app, instance)) => None,
        Kind::Batch => {
            let is_done = |instance| has_succeeded(&|task| task.release == release && task.instance == instance);
            (0..job.groups[0].count).find(|instance| !is_done(*instance)).map(|instance| format!("instance {instance}"))
        }
        Kind::SysBatch => {
            // It gives up where its attempts have failed, or where it was interrupted.
            let is_undisturbed =
                |machine: &usize| world.episodes.iter().all(|episode| episode.fault_of(*machine).is_none() && !episode.act.is_drain());
            let is_done = |machine| has_succeeded(&|task| task.release == release && task.machine == machine);
            world
                .living_machines()
                .filter(is_undisturbed)
                .find(|machine| !is_done(*machine))
                .map(|machine| format!("the run on machine {machine}"))
        }
        Kind::Periodic => {
            let last_step = world.episodes.last()?.from;
            (!has_succeeded(&|task| task.started_at > last_step)).then(|| "the next scheduled run".to_owned())
        }
        _ => world.apps[app].requests.orders.iter().find(|order| !has_succeeded(&|task| task.order.as_ref() == Some(order))).cloned(),
    }
}

/// Compares the allocations with the tasks that exist.
fn untrue_status(world: &World, app: usize) -> Option<Violation> {
    let job = world.job(app).filter(|job| !job.is_template())?;
    let alive: BTreeSet<_> = world.tasks.iter().filter(|task| task.is_alive()).map(|task| task.allocation).collect();
    let wrong = world.state.allocations_of_job(&job.key).find(|row| match row.client_status {
        // It counts as failed, both during its attempts and between them.
        AllocClientStatus::Running | AllocClientStatus::Pending if row.is_retrying() => row.is_server_terminal(),
        AllocClientStatus::Running => !alive.contains(&row.id) || row.is_server_terminal(),
        AllocClientStatus::Pending => alive.contains(&row.id) || row.is_server_terminal(),
        _ => alive.contains(&row.id),
    })?;
    let text = format!("{} is {:?}, which its tasks contradict", wrong.id.short(), wrong.client_status);
    Some(Violation::of_app(Breach::UntrueStatus, app, text))
}

/// A running instance is never moved for `spread`. But a release that had all machines to choose from must use both datacenters.
pub fn check_spread(world: &mut World) {
    let disturbances = world.episodes.iter().filter(|episode| !matches!(episode.act, Act::Job(act) if act != JobAct::Scale));
    let calm_from = disturbances.map(|episode| episode.until.saturating_add(RETURN_TIME)).max().unwrap_or_default();
    let has_room = world.apps.iter().all(|record| record.app.kind != Kind::LowPriority);
    for number in 0..world.apps.len() {
        let app = world.app(number);
        let stays_with_data = [Feature::Volume, Feature::SharedVolume, Feature::StickyDisk].into_iter().any(|feature| app.has(feature));
        let is_free = has_room && app.has(Feature::Spread) && !app.is_staged() && !stays_with_data;
        let is_new = |task: &Task| world.releases[task.release].requested_at > calm_from && world.behaviour(task) == Behaviour::Good;
        let datacenters: BTreeSet<bool> = world.working(number).map(|task| task.machine == world.last_machine()).collect();
        let is_deployed = || {
            world.deployment(number).is_some_and(|row| row.status == DeploymentStatus::Successful)
                && world.job(number).is_some_and(|job| job.groups[0].count as usize == world.working(number).count())
        };
        if is_free && is_deployed() && world.working(number).count() > 1 && world.working(number).all(is_new) && datacenters.len() == 1 {
            world.report(Violation::of_app(Breach::NotSpread, number, "all instances of the last release are in one datacenter"));
        }
    }
}
