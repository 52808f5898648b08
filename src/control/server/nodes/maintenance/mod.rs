//! Decides whether the cluster can do without a node, and what is left to do until then.

mod rehearsal;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::drains::{healthy_from, job_type};
use crate::snapshots::internal;
use crate::{HealthReport, Server, ServerError};
use pannier_model::download::Purpose;
use pannier_model::ingress_address::{DnsZone, FloatingAddress};
use pannier_model::{Eligibility, EvalStatus, JobKey, JobType, Node, NodeId, NodeStatus, Text};
use pannier_state::State;
use pannier_state::maintenance_requests::{Finding, MaintenanceReport};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// The time that a provider usually needs for a change of records.
const RECORD_CHANGE: Duration = Duration::from_secs(10);

impl Server {
    pub(crate) async fn check_maintenance(&self, id: NodeId) -> Result<MaintenanceReport, ServerError> {
        let own_name = self.config().name.to_string();
        let keeps_quorum = |servers: &HealthReport| {
            let state = self.store().load();
            state.node(id).is_none_or(|node| quorum_obstacle(&state, node, servers, &own_name).is_none())
        };
        let servers = self.await_health(keeps_quorum).await?;
        let state = self.store().load();
        let node = state.node(id).cloned().ok_or_else(|| ServerError::Invalid(vec![format!("there is no node {id}")]))?;
        let checked = blocking::run(move || {
            let is_leader = *node.name == *own_name && !state.is_replaced_node(&node);
            let (mut report, now) = (MaintenanceReport { is_leader, ..Default::default() }, Timestamp::now());
            report.obstacles.extend(quorum_obstacle(&state, &node, &servers, &own_name));
            check_ingress(&state, &node, &mut report);
            rehearsal::run(&state, &node, now, &mut report)?;
            report.pending = pending(&state, &node, now);
            Ok(report)
        });
        checked.await.map_err(internal)?
    }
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
        if state.nodes().any(|other| *other.name == **name && state.maintenance_since(other).is_some()) {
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
    if state.ingress_nodes().all(|other| other.id != node.id) || !state.jobs().any(|job| !job.stop && job.is_routed()) {
        return;
    }
    let stays = |other: &Node| other.id != node.id && other.status == NodeStatus::Ready && state.maintenance_since(other).is_none();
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
fn pending(state: &State, node: &Node, now: Timestamp) -> Vec<Finding> {
    let mut pending = Vec::new();
    let mut services: BTreeSet<(&JobKey, &Text)> = BTreeSet::new();
    for row in state.allocations_on_node(node.id) {
        let kind = job_type(state, row);
        if let Some(download) = state.downloads_for(Purpose::Drain(row.id)).find(|download| download.is_open()) {
            let failure = download.failure().map(|cause| format!(", which fails: {cause}")).unwrap_or_default();
            pending.push(about(&row.job.key, &row.group, &format!("waits for a download on its next node{failure}")));
        } else if row.occupies() {
            pending.push(about(
                &row.job.key,
                &row.group,
                if kind == Some(JobType::Batch) { "has to finish" } else { "has to leave the node" },
            ));
        } else if kind == Some(JobType::Service) {
            services.insert((&row.job.key, &row.group));
        }
    }
    for (key, name) in services {
        let Some(group) = state.job(key).filter(|job| !job.stop).and_then(|job| job.group(name)) else { continue };
        let migrate = group.migrate.clone().unwrap_or_default();
        let live: Vec<_> = state.allocations_of_job(key).filter(|row| row.group == *name && !row.is_terminal()).collect();
        let healthy = live.iter().filter(|row| healthy_from(state, row, &migrate, now).is_some_and(|at| at <= now)).count();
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

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::fixtures;
    use pannier_model::ingress::{Ingress, LISTENERS_ATTRIBUTE};
    use pannier_state::Command;

    #[test]
    fn another_ingress_counts_only_if_it_has_the_listener() {
        for (other_listeners, obstacles) in [("internal,public", 0), ("internal", 1)] {
            let (mut state, at) = (State::default(), Timestamp(1));
            for (number, listeners) in [(1, "public"), (2, other_listeners)] {
                let mut node = fixtures::node(number);
                node.attributes.insert(LISTENERS_ATTRIBUTE.into(), listeners.into());
                state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at });
            }
            let mut job = fixtures::served_job("default", "shop", None);
            job.groups[0].services[0].ingress = vec![Ingress { hosts: vec!["shop.test".into()], ..Ingress::default() }];
            state.register(job, at);
            let mut report = MaintenanceReport::default();
            check_ingress(&state, state.node(NodeId(1)).unwrap(), &mut report);
            assert_eq!(report.obstacles.len(), obstacles, "the other node has {other_listeners}");
        }
    }
}
