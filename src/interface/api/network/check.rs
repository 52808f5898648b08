//! `GET /v1/network/check`: follows a connection from a caller to a service, and stops at the first step that fails.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::node::{ask, ask_status};
use super::parse_name;
use super::settings::some_of;
use crate::call::{Call, HandlerResult};
use crate::{ApiContext, ApiError, VisibleState};
use pannier_auth::Capability;
use pannier_model::cluster_network::{Caller, Rule, ServiceKey, Settings};
use pannier_model::service::Service;
use pannier_model::{AllocClientStatus, Allocation, Job, NodeId, TaskGroup};
use pannier_state::{State, Table};
use pannier_util::percent;
use pannier_wire::types::network::{NetworkCheck, NetworkCheckStep as Step, NetworkPeer};

/// What the nodes are asked about, after the steps that the state answers.
pub(super) struct Attempt {
    from: Arc<Allocation>,
    /// The other nodes that have instances in the network.
    peers: BTreeSet<NodeId>,
    service: ServiceKey,
    port: u16,
}

pub async fn check(call: Call) -> HandlerResult {
    let namespace = call.one_namespace()?;
    let (from, source_port) = parse_name(call.query.get("from").unwrap_or_default(), &namespace)?;
    if source_port.is_some() {
        return Err(ApiError::bad_request("the caller has no port: only the service has one"));
    }
    let (service, port) = parse_name(call.query.get("service").unwrap_or_default(), &namespace)?;
    let view = call.view_of_tables(&[Table::Jobs, Table::Services]).await?;
    let mut check = NetworkCheck::default();
    if let Some(attempt) = plan(&view.state, &from, &service, port, &mut check) {
        Box::pin(try_connection(&call.api, view.state.unfiltered(), attempt, &mut check)).await;
    }
    call.found(&view, &check)
}

/// The groups of a namespace whose jobs the principal may read, and that are not stopped.
fn groups<'a>(visible: &'a VisibleState, namespace: &'a str) -> impl Iterator<Item = (&'a Job, &'a TaskGroup)> {
    let jobs = visible.jobs_for(Capability::ReadJob).filter(move |job| *job.key.namespace == *namespace && !job.stop);
    jobs.flat_map(|job| job.groups.iter().map(move |group| (&**job, group)))
}

/// Adds the steps that need no node. `None`: there is nothing to try.
pub(super) fn plan(
    visible: &VisibleState,
    from: &ServiceKey,
    key: &ServiceKey,
    port: Option<u16>,
    check: &mut NetworkCheck,
) -> Option<Attempt> {
    let state = visible.unfiltered();
    let Some(settings) = state.network_settings() else {
        return check.fail("network", "the cluster network is off: `pannier network enable` turns it on".to_owned());
    };
    check.pass("network", format!("{}, in {}", settings.phase.name(), settings.range));
    let (caller, source) = caller_step(visible, from, key, check)?;
    let port = service_steps(visible, &settings, &caller, source.as_deref(), key, port, check)?;

    let listed: Vec<_> = state.service_instances(&key.name, Some(&key.namespace)).collect();
    let has_port = |found| state.declared_service(found).is_some_and(|(group, service)| group.virtual_ports(service).contains(&port));
    let targets = state.service_targets(listed.iter().copied().filter(|found| has_port(*found)));
    let usable: Vec<_> = targets.into_iter().map(|(found, _)| found).collect();
    if listed.is_empty() {
        return check.fail("instances", "none is running: `pannier job status` of its job says why".to_owned());
    }
    if usable.is_empty() {
        let detail = "none passes its checks at an address that other networks reach: see `pannier alloc checks`, and use a bridge network";
        return check.fail("instances", detail.to_owned());
    }
    let inside = || usable.iter().filter(|found| state.cluster_address(**found).is_some());
    let detail = format!("{} of {} get connections", usable.len(), listed.len());
    // A service without other instances keeps those of a suspect node.
    let suspect = usable.iter().find_map(|found| state.node(found.allocation.node_id).filter(|node| node.is_suspect));
    match (suspect, usable.len() - inside().count()) {
        (Some(node), _) => check.warn("instances", format!("{detail}, but the node {} sends no heartbeats, and may be down", node.name)),
        (None, 0) => check.pass("instances", detail),
        (None, outside) => check.warn("instances", format!("{detail}; {outside} at a published port, without rules and encryption")),
    }
    let Some(from) = source else {
        check.warn("connection", "not tried: no allocation of the caller is running".to_owned());
        return None;
    };
    let mut peers = BTreeSet::new();
    peers.extend(inside().map(|found| found.allocation.node_id).filter(|node| *node != from.node_id));
    Some(Attempt { from, peers, service: key.clone(), port })
}

/// Of several groups with the name, one that runs and is not the target comes first.
fn caller_step(
    visible: &VisibleState,
    from: &ServiceKey,
    target: &ServiceKey,
    check: &mut NetworkCheck,
) -> Option<(Caller, Option<Arc<Allocation>>)> {
    let state = visible.unfiltered();
    let (mut best, mut best_rank) = (None, None);
    for (job, group) in groups(visible, &from.namespace) {
        let caller = Caller::of(job, group);
        if !caller.names.contains(&from.name) {
            continue;
        }
        let running =
            state.allocations_of_job(&job.key).filter(|row| row.group == group.name && row.client_status == AllocClientStatus::Running);
        let row = running.max_by_key(|row| state.cluster_addresses(row).next().is_some());
        let rank = (caller.names[1..].contains(&from.name), !caller.names[1..].contains(&target.name), row.is_some());
        if Some(rank) > best_rank {
            (best, best_rank) = (Some((caller, row)), Some(rank));
        }
    }
    let Some((caller, row)) = best else {
        return check.fail("caller", format!("no service or job is named {from}, or its job is stopped"));
    };
    let group = format!("group {} of job {}", caller.key.group, caller.key.job.id);
    match row.map(|row| (row, state.cluster_addresses(row).next())) {
        None => check.pass("caller", group),
        Some((row, Some(address))) => {
            check.pass("caller", format!("{group}: allocation {} at {address} on {}", row.id.short(), row.node_name));
        }
        Some((row, None)) => {
            check.warn(
                "caller",
                format!(
                    "{group}: allocation {} has no cluster address, counts as its node {}, and needs the service's full name",
                    row.id.short(),
                    row.node_name
                ),
            );
        }
    }
    Some((caller, row.cloned()))
}

/// The steps `service` and `rule`. Returns the port.
fn service_steps(
    visible: &VisibleState,
    settings: &Settings,
    caller: &Caller,
    source: Option<&Allocation>,
    key: &ServiceKey,
    port: Option<u16>,
    check: &mut NetworkCheck,
) -> Option<u16> {
    let state = visible.unfiltered();
    let mut declared: Vec<(&Job, &TaskGroup, &Service)> = Vec::new();
    for (job, group) in groups(visible, &key.namespace) {
        declared.extend(
            group.all_services().filter(|service| service.name.eq_ignore_ascii_case(&key.name)).map(|service| (job, group, service)),
        );
    }
    // A name with variables is only known from an instance.
    if declared.is_empty()
        && let Some(found) = state.service_instances(&key.name, Some(&key.namespace)).next()
        && let Some(job) = visible.job_for(Capability::ReadJob, &found.allocation.job.key)
    {
        declared.extend(state.declared_service(found).map(|(group, service)| (&**job, group, service)));
    }
    if declared.is_empty() {
        return check.fail("service", format!("no service is named {key}, or its job is stopped: `pannier service list` shows them"));
    }
    let ports: Vec<u16> = declared.iter().flat_map(|(_, group, service)| group.virtual_ports(service)).collect();
    let Some(first) = ports.first() else {
        return check.fail("service", format!("{key} has no fixed port: give its port a `to`, or the service a `virtual_port`"));
    };
    let port = port.unwrap_or(*first);
    if !ports.contains(&port) {
        return check.fail("service", format!("{key} has the port {first}, not {port}"));
    }
    let Some(address) = state.service_address(key) else {
        return check.fail("service", format!("{key} has no address: the range {} has no free one", settings.service_range()));
    };
    check.pass("service", format!("{}:{port} is at {address}", key.host_name()));
    declared.retain(|(_, group, service)| group.virtual_ports(service).contains(&port));
    let verdicts = declared.iter().map(|(job, group, service)| Rule::of(job, group, Some(service), settings).verdict(caller));
    // Each group that declares the service gets a part of the connections.
    let verdict = verdicts.min_by_key(|verdict| verdict.is_allowed)?;
    check.allowed = Some(verdict.is_allowed);
    if !verdict.is_allowed {
        let instances = || state.service_instances(&key.name, Some(&key.namespace));
        let as_node = source.filter(|row| state.cluster_addresses(row).next().is_none()).and_then(|row| state.node(row.node_id));
        let is_routed = declared.iter().any(|(_, _, service)| !service.ingress.is_empty());
        let note = if instances().any(|found| state.cluster_address(found).is_none()) {
            "; but it has instances outside the cluster network, where no rule is enforced"
        } else if as_node
            .is_some_and(|node| (is_routed && node.has_ingress()) || instances().any(|found| found.allocation.node_id == node.id))
        {
            "; but the caller can connect as its node, which has an instance or the ingress: give it a cluster address"
        } else {
            ""
        };
        return check.fail("rule", format!("{}{note}", verdict.reason));
    }
    check.pass("rule", verdict.reason);
    Some(port)
}

async fn try_connection(api: &ApiContext, state: &State, attempt: Attempt, check: &mut NetworkCheck) -> Option<()> {
    let Attempt { from, peers, service, port } = attempt;
    let node = &from.node_name;
    if !peers.is_empty() {
        let live = match ask_status(api, from.node_id).await {
            Ok(live) => live,
            Err(reason) => return check.fail("path", format!("the caller's node {node} {reason}")),
        };
        let (mut working, mut broken) = (Vec::new(), Vec::new());
        for id in peers {
            let name = state.node(id).map_or("", |node| &node.name);
            match live.peers.iter().find(|peer| peer.id == id.to_string() && peer.path != NetworkPeer::NO_PATH) {
                Some(peer) => working.push(format!("{name} ({})", peer.path)),
                None => broken.push(name.to_owned()),
            }
        }
        if !broken.is_empty() {
            return check.fail("path", format!("{node} has no path to {}: see `pannier network status {node}`", some_of(&broken)));
        }
        check.pass("path", format!("encrypted, from {node} to {}", some_of(&working)));
    }
    let target = format!("/v1/client/allocation/{}/network-probe?service={}", from.id, percent::encode(&format!("{service}:{port}")));
    match ask(api, target).await.map(|body| serde_json::from_slice::<Step>(&body)) {
        Ok(Ok(step)) => {
            check.connected = (step.status != Step::WARNING).then(|| step.status == Step::PASSING);
            check.steps.push(step);
            Some(())
        }
        Ok(Err(error)) => check.fail("connection", format!("the answer of node {node} cannot be read: {error}")),
        Err(reason) => check.fail("connection", format!("the caller's node {node} {reason}")),
    }
}
