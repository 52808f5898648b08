//! Takes nodes out of service; [`pannier_model::maintenance`] has the phases.
//!
//! This file decides whether the cluster can do without a node, and what is left to do until then. `step` derives the next step from
//! that report, and `controller` takes it.

mod controller;
mod rehearsal;
mod requests;
mod step;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::drains::{self, job_type};
use crate::gate::MoveBudgets;
use crate::snapshots::internal;
use crate::volumes::moves::stops::Users;
use crate::{HealthReport, Server, ServerError};
pub(crate) use controller::MaintenanceController;
use pannier_model::ingress_address::{DnsZone, FloatingAddress};
use pannier_model::maintenance::{Maintenance, MaintenancePhase};
use pannier_model::{Eligibility, EvalStatus, JobKey, JobType, Node, NodeId, NodeStatus, Text};
use pannier_scheduler::budget::Permits;
use pannier_state::State;
use pannier_state::requests::maintenance::{Finding, MaintenanceReport};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// The time that a provider usually needs for a change of records.
const RECORD_CHANGE: Duration = Duration::from_secs(10);

/// What the leader knows beside the state.
struct Surroundings {
    servers: HealthReport,
    leader_name: String,
    permits: Permits,
}

impl Server {
    pub(crate) async fn check_maintenance(&self, id: NodeId) -> Result<MaintenanceReport, ServerError> {
        let servers = self.await_quorum_without(id).await?;
        self.maintenance_report(id, servers).await
    }

    /// Gives late servers some time to answer, if the quorum would need them.
    async fn await_quorum_without(&self, id: NodeId) -> Result<HealthReport, ServerError> {
        let own_name = self.config().name.to_string();
        let keeps_quorum = |servers: &HealthReport| {
            let state = self.store().load();
            state.node(id).is_none_or(|node| quorum_obstacle(&state, node, servers, &own_name).is_none())
        };
        self.await_health(keeps_quorum).await
    }

    async fn maintenance_report(&self, id: NodeId, servers: HealthReport) -> Result<MaintenanceReport, ServerError> {
        let state = self.store().load();
        let node = state.node(id).cloned().ok_or_else(|| ServerError::Invalid(vec![format!("there is no node {id}")]))?;
        let surroundings = self.surroundings(servers);
        blocking::run(move || assess(&state, &node, &surroundings, Timestamp::now())).await.map_err(internal)?
    }

    fn surroundings(&self, servers: HealthReport) -> Surroundings {
        Surroundings { servers, leader_name: self.config().name.to_string(), permits: self.gate.permits() }
    }
}

fn assess(state: &State, node: &Node, surroundings: &Surroundings, now: Timestamp) -> Result<MaintenanceReport, ServerError> {
    let is_leader = *node.name == *surroundings.leader_name && !state.is_replaced_node(node);
    let maintenance = state.object::<Maintenance>(&node.id).cloned();
    let mut report = MaintenanceReport { is_leader, maintenance, ..Default::default() };
    report.obstacles.extend(quorum_obstacle(state, node, &surroundings.servers, &surroundings.leader_name));
    check_ingress(state, node, &mut report);
    rehearsal::run(state, node, now, &mut report)?;
    let mut budgets = MoveBudgets::new(state, &surroundings.permits, now);
    report.pending = pending(state, node, &mut budgets, now);
    if let Some(active) = state.active_maintenance(node.id) {
        if is_leader && matches!(active.phase, MaintenancePhase::HandingOver { .. }) {
            report.pending.push(general("another server has to take over the leadership".to_owned()));
        }
        let mut moving = state.volumes_of_node(node.id).filter(|volume| step::departure_of(state, volume).is_some());
        report.is_move_blocked = moving.any(|volume| {
            let users = Users::of(state, volume);
            users.are_in_steps() || users.obstacle(&mut budgets).is_some()
        });
    }
    Ok(report)
}

fn is_server_in_maintenance(state: &State, name: &str) -> bool {
    state.nodes().any(|node| *node.name == *name && state.is_in_maintenance(node))
}

fn general(text: String) -> Finding {
    Finding { job: None, text }
}

fn about(job: &JobKey, group: &str, text: &str) -> Finding {
    Finding { job: Some(job.clone()), text: format!("{}.{group} {text}", job.id) }
}

/// The membership may have the name that the leader had before its last start.
fn quorum_obstacle(state: &State, node: &Node, servers: &HealthReport, leader: &str) -> Option<Finding> {
    // The server of this name belongs to the newer machine.
    if state.is_replaced_node(node) {
        return None;
    }
    let voters = servers.servers.iter().filter(|server| server.progress.voter);
    let voters: Vec<_> =
        voters.map(|server| (if server.progress.leader { leader } else { &server.progress.name }, server.healthy)).collect();
    let mut absent = Vec::new();
    for (name, is_healthy) in voters.iter().filter(|(name, _)| **name != *node.name) {
        if is_server_in_maintenance(state, name) {
            absent.push(format!("{name} is in maintenance: `pannier node maintenance -end {name}`"));
        } else if !is_healthy {
            absent.push(format!("{name} is not healthy: see `pannier server members`"));
        }
    }
    // A replaced machine has two entries until the old one is removed, and neither is left.
    let own = voters.iter().filter(|(name, _)| **name == *node.name).count();
    let (all, left) = (voters.len(), voters.len() - absent.len() - own);
    if own == 0 || left > all / 2 {
        return None;
    }
    let advice = if absent.is_empty() { "A cluster needs three servers for this".to_owned() } else { absent.join("; ") };
    Some(general(format!("the servers would lose their quorum, with {left} of {all} voters left. {advice}")))
}

fn check_ingress(state: &State, node: &Node, report: &mut MaintenanceReport) {
    if state.ingress_nodes().all(|other| other.id != node.id) || state.routed_jobs().next().is_none() {
        return;
    }
    let stays = |other: &Node| other.id != node.id && other.status == NodeStatus::Ready && !state.is_in_maintenance(other);
    let others: Vec<_> = state.ingress_nodes().filter(|other| stays(other)).collect();
    if others.is_empty() {
        report.obstacles.push(general("it has the only ingress; set `ingress { enabled = true }` on another node".to_owned()));
    } else if let Some(job) = state.jobs_routed_only_by(node, &others).next() {
        let text = format!("no other ingress has the listener of {}; add it to the `ingress` block of another node", job.key.id);
        report.obstacles.push(Finding { job: Some(job.key.clone()), text });
    } else if state.objects::<DnsZone>().next().is_none() && state.objects::<FloatingAddress>().next().is_none() {
        let text = "its ingress answers until the machine is off; take its address out of DNS or the load balancer before that";
        report.warnings.push(general(text.to_owned()));
    }
}

/// The node must be empty, and the services that it had must be healthy on the others.
fn pending(state: &State, node: &Node, budgets: &mut MoveBudgets<'_>, now: Timestamp) -> Vec<Finding> {
    let mut pending = Vec::new();
    for (instance, wait) in drains::waits(state, node, budgets, now) {
        pending.push(about(&instance.job.key, &instance.group, &wait.to_string()));
    }
    // The drain of a user ends when the node is empty.
    let awaits_health = node.drain.is_none() || state.maintenance_since(node).is_some();
    let mut services: BTreeSet<(&JobKey, &Text)> = BTreeSet::new();
    if awaits_health {
        let departed = state.allocations_on_node(node.id).filter(|row| !row.occupies() && job_type(state, row) == Some(JobType::Service));
        services.extend(departed.map(|row| (&row.job.key, &row.group)));
    }
    for (key, name) in services {
        let Some(group) = state.job(key).filter(|job| !job.stop).and_then(|job| job.group(name)) else { continue };
        let live: Vec<_> = state.allocations_of_job(key).filter(|row| row.group == *name && !row.is_terminal()).collect();
        let healthy = live.iter().filter(|row| state.health_after_move(row, now).is_healthy()).count();
        // The rehearsal has warned of a group that is short of room.
        let lacks_room = state.evaluations_of_job(key).any(|row| row.status == EvalStatus::Blocked);
        let wanted = (group.count as usize).min(if lacks_room { live.len().max(1) } else { usize::MAX });
        let wanted = wanted.saturating_sub(live.iter().filter(|row| row.is_stopped_in_place()).count());
        if healthy < wanted {
            pending.push(about(key, name, &format!("has {healthy} of {wanted} healthy instances")));
        }
    }
    pending.extend(visitors(state, node, now).into_iter().map(general));
    if pending.is_empty() && (node.drain.is_some() || node.eligibility == Eligibility::Eligible) {
        pending.push(general("the node has to be drained".to_owned()));
    }
    pending
}

/// What still sends visitors to a node in maintenance.
fn visitors(state: &State, node: &Node, now: Timestamp) -> Vec<String> {
    let Some(since) = state.maintenance_since(node).filter(|_| node.has_ingress()) else { return Vec::new() };
    let held = state.objects::<FloatingAddress>().filter(|row| row.holder == Some(node.id));
    let mut found: Vec<String> = held.map(|row| format!("{} has to move; see `pannier ingress address list`", row.ip)).collect();
    for zone in state.objects::<DnsZone>().filter(|zone| !zone.is_paused) {
        let own = node.record_addresses(zone.publishes_private).unwrap_or_default();
        let published = || zone.hosts.values().flat_map(|host| &host.addresses);
        if published().any(|ip| own.contains(ip)) {
            found.push(format!("the records in {} still name the node; see `pannier ingress dns list`", zone.name));
        } else if !own.is_empty()
            && published().any(|ip| state.object::<FloatingAddress>(ip).is_none())
            && now.waited_since(since) < Duration::from_secs(zone.ttl.into()) + RECORD_CHANGE
        {
            found.push(format!("resolvers may have the old records of {} for {} s", zone.name, zone.ttl));
        }
    }
    found
}
