//! "no worse": what a plain volume survives without an outage suspends no task of a volume with a standby.
//!
//! An automatic failover needs a lease. So a machine may suspend its tasks if it can ask neither the leader nor its standby.

use std::time::Duration;

use super::{Breach, Violation};
use crate::scenario::{Act, Fault, Feature, JobAct};
use crate::tasks::Task;
use crate::world::{Episode, World, machine_of};

/// A lease can end this long after the fault that has prevented its renewal.
const AFTERMATH: Duration = Duration::from_secs(20);

/// Without a fault, a keeper follows a change of its volume within this time.
const DELIVERY_TIME: Duration = Duration::from_secs(5);

pub fn check_suspension(world: &World, task: &Task) -> Option<Violation> {
    let app = world.app(task.app);
    if !app.has(Feature::Standby) || is_being_replaced(world, task) {
        return None;
    }
    if app.has(Feature::ManualFailover) {
        return Some(Violation::of_task(Breach::SuspendedWithoutCause, task, "is suspended, although its failover is manual"));
    }
    if knows_standby_in_quorum(world, task) {
        return Some(Violation::of_task(Breach::SuspendedWithoutCause, task, "is suspended, although the quorum needs its standby"));
    }
    let is_disk_hung = recent_faults(world).any(|episode| episode.fault_of(task.machine) == Some(Fault::HungDisk));
    let is_isolated = was_offline(world, task.machine) || (lacks_leader(world, task.machine) && lacks_standby(world, task));
    if is_disk_hung || is_isolated {
        return None;
    }
    Some(Violation::of_task(Breach::SuspendedWithoutCause, task, "is suspended, although its machine could get a lease"))
}

/// Whether the quorum needs a standby, and no fault has kept the task's machine from hearing of that standby.
fn knows_standby_in_quorum(world: &World, task: &Task) -> bool {
    let Some(volume) = world.volume(task.app, task.instance).filter(|volume| machine_of(volume.node) == task.machine) else { return false };
    let mut on_servers = volume.standby_nodes().filter(|standby| machine_of(standby.node) < world.servers);
    let was_calm = |at: Duration| {
        !world.episodes_since(at.saturating_sub(AFTERMATH)).any(|episode| episode.act.is_fault() && episode.from < at + DELIVERY_TIME)
    };
    world.servers < 3 && on_servers.any(|standby| was_calm(standby.assigned_at.since(crate::os::START_TIME)))
}

/// A restore ends the lease of the old data.
fn is_being_replaced(world: &World, task: &Task) -> bool {
    let mut meanwhile = world.episodes_since(task.started_at.saturating_sub(AFTERMATH));
    meanwhile.any(|episode| episode.app == task.app && episode.act == Act::Job(JobAct::Restore))
}

fn recent_faults(world: &World) -> impl Iterator<Item = &Episode> {
    world.episodes_since(world.now.saturating_sub(AFTERMATH)).filter(|episode| episode.act.is_fault())
}

fn was_offline(world: &World, machine: usize) -> bool {
    recent_faults(world).filter_map(|episode| episode.fault_of(machine)).any(Fault::cuts_network)
}

/// Only the agent asks the leader. A lease has to outlast the election after the loss of one server.
fn lacks_leader(world: &World, machine: usize) -> bool {
    let is_alone = recent_faults(world).count() == 1;
    recent_faults(world).any(|episode| {
        let Act::Fault(fault) = episode.act else { return false };
        let silences_agent = fault.ends_agent() || fault.cuts_network() || matches!(fault, Fault::Stall | Fault::FullDisk);
        let is_election = is_alone && world.servers >= 3;
        let is_needed = episode.machine == machine || (episode.machine < world.servers && !is_election);
        Fault::OF_SERVERS.contains(&fault) || (silences_agent && is_needed)
    })
}

/// A standby grants leases without its agent, once it has a copy from the task's machine.
fn lacks_standby(world: &World, task: &Task) -> bool {
    let Some(volume) = world.volume(task.app, task.instance) else { return true };
    let Some(history) = world.volumes.get(&*volume.name) else { return true };
    let can_grant = |machine: usize| {
        let record = &world.machines[machine];
        let was_on = record.has_power && (record.booted_at.is_zero() || record.booted_at + AFTERMATH < world.now);
        was_on && !was_offline(world, machine) && history.source_of_copy(world, machine) == Some(task.machine)
    };
    volume.standby_nodes().next().is_none() || !volume.standby_nodes().all(|standby| can_grant(machine_of(standby.node)))
}
