//! The conditions of nodes and servers.
//!
//! A refused clone is listed for 10 minutes. Space that a node can free without deleting logs or results counts as free, and inodes count
//! like space. A drained node that is shut down starts no alert, unless it has the last ingress of a route. A server that is off during the
//! first day of its maintenance starts neither `server-down` nor `quorum-at-risk`. A server on a dead node is a minor condition.

use std::collections::BTreeSet;

use super::maintenance::may_be_off;
use super::{Conditions, Observations, condition, jobs, volumes};
use pannier_model::agent_upgrade::{AgentUpgrade, UpgradeStatus};
use pannier_model::boot::RefusedClone;
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::download::Download;
use pannier_model::ingress_address::CLOSED_PORT_PREFIX;
use pannier_model::node::{DISK_PROBLEM, KEPT_DISKS, NETWORK_PROBLEM, NodeEventKind, OPEN_TO_LOCAL_USERS, UNCLAIMED_FILES};
use pannier_model::node_usage::NodeUsage;
use pannier_model::security::Identity;
use pannier_model::{AllocClientStatus, Allocation, Eligibility, JobKey, Node, NodeStatus};
use pannier_state::State;
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;

/// From this usage of a disk on, in per cent, an alert begins.
const DISK_ALERT: u64 = 90;

/// Below this usage, the alert ends.
const DISK_NOTICE: u64 = 85;

const IN_MAINTENANCE: &str = "the machine is in maintenance";

/// Returns the jobs whose current version has instances on dead nodes that were not replaced.
pub(super) fn add_nodes(found: &mut Conditions, state: &State, observations: &Observations, now: Timestamp) -> BTreeSet<JobKey> {
    let mut displaced = BTreeSet::new();
    for node in state.nodes() {
        if is_silent(node) && !state.is_retired(node.id) {
            let down = node_down(state, observations, node, &mut displaced);
            volumes::add(found, state, node, state.is_silenced(&down, now));
            found.add(down);
        }
        if let Some(disks) = node.attributes.get(KEPT_DISKS) {
            let title = format!("Node {} has sticky disks that the cluster's state lacks", node.name);
            let cause = format!("{disks}. An instance that starts on this node gets its disk; otherwise move the directory away");
            found.add(about_node(ConditionKind::VolumeConflict, node, &title, &cause));
        } else if let Some(directory) = node.attributes.get(UNCLAIMED_FILES) {
            let title = format!("Node {} has files of unknown allocations", node.name);
            let cause = format!("neither its journal nor the cluster's state has them. Copy what you need from {directory}, and delete it");
            found.add(about_node(ConditionKind::VolumeConflict, node, &title, &cause));
        }
        if node.is_outdated() && !is_silent(node) {
            found.add(node_outdated(state, node));
        }
        if let Some(condition) = port_blocked(state, node) {
            found.add(condition);
        }
        if let Some(condition) = disk_filling(state, observations, node) {
            found.add(condition);
        }
    }
    displaced
}

pub(super) fn is_silent(node: &Node) -> bool {
    node.is_suspect || matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
}

pub(super) fn about_node(kind: ConditionKind, node: &Node, title: &str, cause: &str) -> Condition {
    condition(kind, Subject::Node(node.id), &node.name, title, cause, &[format!("pannier node status {}", node.id.short())])
}

fn node_down(state: &State, observations: &Observations, node: &Node, displaced: &mut BTreeSet<JobKey>) -> Condition {
    let mut affected = BTreeSet::new();
    // What was lost before a drain of the living node belongs to an earlier outage.
    let drained_at = node.last_drain.as_ref().map(|drain| drain.started_at);
    let missed_at = node.events.iter().rfind(|event| event.kind == NodeEventKind::HeartbeatMissed).map(|event| event.at);
    let drained_at = drained_at.filter(|at| node.status == NodeStatus::Ready || Some(*at) <= missed_at);
    let is_lost = |row: &Allocation| row.client_status == AllocClientStatus::Lost && drained_at.is_none_or(|at| row.modify_time >= at);
    for row in state.allocations_on_node(node.id).filter(|row| row.occupies() || is_lost(row)) {
        let Some(job) = state.job(&row.job.key).filter(|job| !job.stop) else { continue };
        affected.insert(jobs::subject_of(job));
        if row.history.next.is_none() && row.job.version == job.version {
            displaced.insert(job.key.clone());
        }
    }
    if node.has_ingress() {
        // A node that is kept free of work has not been taken out of service, so DNS still sends visitors to it.
        let is_dedicated = node.eligibility == Eligibility::Ineligible && node.last_drain.is_none();
        let others: Vec<_> = state.ingress_nodes().filter(|other| !is_dedicated && !is_silent(other)).collect();
        affected.extend(state.jobs_routed_only_by(node, &others).map(|job| jobs::subject_of(job)));
    }
    let verb = if node.status == NodeStatus::Down { "is down" } else { "does not answer" };
    let of_site = node.site().map(|site| format!(" of site {site}")).unwrap_or_default();
    let is_dead_server = observations.servers.iter().any(|server| server.name == node.name && !server.is_alive);
    let also = if is_dead_server { "; it is also a server" } else { "" };
    let cause = if affected.is_empty() && state.maintenance_since(node).is_some() {
        IN_MAINTENANCE.to_owned()
    } else if !state.security().admits(&Identity::client(node.id)) {
        match node.site() {
            Some(site) => format!("it was revoked; `pannier site replace {}` gives its site another node", quoted(site)),
            None => format!("it was revoked; `pannier node purge {}` removes it", node.id.short()),
        }
    } else if node.is_awaited() {
        let way_back = if state.is_member(node.id) { "It returns by itself when it reaches a server" } else { "Join it with a new token" };
        let if_lost = match node.site() {
            Some(site) => format!("run `pannier site replace {}`", quoted(site)),
            None => "fail over or restore its volumes and purge it".to_owned(),
        };
        format!("it has not joined since the recovery. {way_back}; if it is lost, {if_lost}")
    } else {
        format!("its heartbeats are missing; check the machine, its network and its agent{also}")
    };
    Condition {
        // It was drained, and then shut down on purpose.
        importance: Importance::Harmless.when(node.eligibility == Eligibility::Ineligible && affected.is_empty()),
        since: (!node.is_suspect).then_some(node.status_updated_at),
        jobs: affected.into_iter().collect(),
        ..about_node(ConditionKind::NodeDown, node, &format!("Node {}{of_site} {verb}", node.name), &cause)
    }
}

fn node_outdated(state: &State, node: &Node) -> Condition {
    let title = format!("Node {} runs pannier {}", node.name, node.version);
    let is_awaited = |upgrade: &AgentUpgrade| {
        upgrade.status == UpgradeStatus::Running && upgrade.targets.get(&node.id).is_some_and(|target| target.step.is_open())
    };
    let (way_out, command) = if state.objects::<AgentUpgrade>().any(|upgrade| is_awaited(upgrade)) {
        ("the servers have upgraded it", "pannier operator upgrade -status")
    } else {
        ("you upgrade it", "pannier operator upgrade FILE")
    };
    let is_forgotten = state.allocations_on_node(node.id).all(|row| row.is_client_terminal());
    let tasks = if is_forgotten { "any tasks that it had go on, also those of stopped jobs" } else { "its tasks go on" };
    let cause = format!("{tasks}, but it gets no new work, logins of registries or routes until {way_out}");
    condition(ConditionKind::NodeOutdated, Subject::Node(node.id), &node.name, &title, &cause, &[command.to_owned()])
}

fn port_blocked(state: &State, node: &Node) -> Option<Condition> {
    let mut causes = Vec::new();
    if let Some(problem) = node.attributes.get(NETWORK_PROBLEM)
        && state.allocations_on_node(node.id).any(|row| row.occupies())
    {
        causes.push(problem.to_string());
    }
    for (port, remedy) in node.attributes.iter().filter_map(|(name, remedy)| Some((name.strip_prefix(CLOSED_PORT_PREFIX)?, remedy))) {
        let number = port.split_once('/').and_then(|(number, _)| number.parse::<u16>().ok());
        let mut live = state.allocations_on_node(node.id).filter(|row| !row.is_client_terminal());
        if let Some(row) = live.find(|row| row.ports.iter().any(|assigned| Some(assigned.value) == number)) {
            causes.push(format!("job {} publishes {port}, but {remedy}", row.job.key.id));
        } else if node.has_ingress() {
            causes.push(format!("the ingress listens on {port}, but {remedy}"));
        }
    }
    if causes.is_empty() {
        return None;
    }
    let title = format!("Published ports of node {} are blocked", node.name);
    Some(Condition {
        importance: Importance::Harmless.when(is_silent(node)),
        ..about_node(ConditionKind::PortBlocked, node, &title, &causes.join("; "))
    })
}

/// A disk whose usage has reached [`DISK_NOTICE`].
struct FillingDisk {
    cause: String,
    is_serious: bool,
}

impl FillingDisk {
    fn of(usage: &NodeUsage) -> Option<Self> {
        let NodeUsage { disk, inodes, .. } = *usage;
        let percent = disk.percent().max(inodes.percent());
        if percent < DISK_NOTICE {
            return None;
        }
        let cause = if disk.percent() == percent {
            format!("only {} of {} are free", human_size(disk.total.saturating_sub(disk.used)), human_size(disk.total))
        } else {
            format!("only {} of {} inodes are free: it has too many files", inodes.total.saturating_sub(inodes.used), inodes.total)
        };
        Some(Self { cause, is_serious: percent >= DISK_ALERT })
    }
}

pub(super) fn add_server_disks(found: &mut Conditions, observations: &Observations) {
    for (name, usage) in &observations.server_usage {
        let Some(filling) = FillingDisk::of(usage) else { continue };
        let title = format!("The disk of server {name} is filling");
        let cause = format!("{}. Free space on the disk of its data directory: a server with a full disk stores no changes", filling.cause);
        found.add(Condition {
            importance: Importance::Harmless.when(!filling.is_serious),
            ..condition(ConditionKind::DiskFilling, Subject::Server(name.clone()), name, &title, &cause, &[])
        });
    }
}

fn disk_filling(state: &State, observations: &Observations, node: &Node) -> Option<Condition> {
    let problem = node.attributes.get(DISK_PROBLEM);
    let filling = observations.usage.get(&node.id).and_then(FillingDisk::of);
    let is_serious = problem.is_some() || filling.as_ref().is_some_and(|filling| filling.is_serious);
    let cause = match (problem, filling) {
        (Some(problem), Some(filling)) => format!("{problem}; {}", filling.cause),
        (Some(problem), None) => problem.to_string(),
        (None, filling) => filling?.cause,
    };
    let jobs = if problem.is_some() { jobs_that_need_room(state, node) } else { Vec::new() };
    // The disk may be the reason why a node is silent, unless the node was taken out of service.
    let is_retired = is_silent(node) && node.eligibility == Eligibility::Ineligible;
    let title = format!("The disk of node {} is filling", node.name);
    Some(Condition {
        importance: Importance::Harmless.when(!is_serious || is_retired),
        jobs,
        ..about_node(ConditionKind::DiskFilling, node, &title, &cause)
    })
}

/// The jobs with an instance that has yet to start on the node, or with a download that it has not completed.
fn jobs_that_need_room(state: &State, node: &Node) -> Vec<JobKey> {
    let pending = state.allocations_on_node(node.id).filter(|row| !row.is_terminal() && row.client_status == AllocClientStatus::Pending);
    let downloads = state.objects::<Download>().filter(|row| row.key.node == node.id && row.is_open());
    let waiting = pending.chain(downloads.filter_map(|download| state.allocation(download.stand_in)));
    let subjects: BTreeSet<JobKey> = waiting.filter_map(|row| state.job(&row.job.key)).map(|job| jobs::subject_of(job)).collect();
    subjects.into_iter().collect()
}

/// One condition covers all machines, because one command restricts them all.
pub(super) fn add_open_machines(found: &mut Conditions, state: &State) {
    let mut open = state.nodes().filter(|node| node.attributes.contains_key(OPEN_TO_LOCAL_USERS));
    let Some(first) = open.next() else { return };
    let machines = match open.count() {
        0 => first.name.to_string(),
        more => format!("{} and {more} more", first.name),
    };
    let title = format!("Every user of {machines} can use its agent without a token");
    let cause =
        "any account can stop tasks and read their secrets; add the users of your scripts to the group `pannier`, and shut out the others";
    let commands = ["sudo pannier acl restrict-local".to_owned()];
    found.add(condition(ConditionKind::OpenToLocalUsers, Subject::Cluster, "", &title, cause, &commands));
}

pub(super) fn add_clones(found: &mut Conditions, observations: &Observations) {
    for RefusedClone { claim, name } in &observations.clones {
        let subject = claim.identity.node().map_or_else(|| Subject::Server(name.clone()), Subject::Node);
        let host = claim.address.rsplit_once(':').map_or(&*claim.address, |(host, _)| host);
        let cause = format!("the machine at {host} has the same identity, and was refused; switch it off, or give it a new identity there");
        let commands = ["pannier node reset-identity -token TOKEN".to_owned()];
        found.add(condition(ConditionKind::NodeCloned, subject, name, &format!("Machine {name} exists twice"), &cause, &commands));
    }
}

pub(super) fn add_servers(found: &mut Conditions, state: &State, observations: &Observations, now: Timestamp) {
    let servers = &observations.servers;
    let is_planned = |name: &str| state.nodes().any(|node| *node.name == *name && may_be_off(state, node, now));
    let commands = ["pannier operator autopilot health".to_owned()];
    // A machine that has joined again has two entries until the old one is removed.
    for server in servers.iter().filter(|server| servers.iter().all(|other| other.name != server.name || !other.is_alive)) {
        let name = &server.name;
        let title = format!("Server {name} is down");
        let is_dead_node = state.nodes().any(|node| node.name == *name && is_silent(node) && node.eligibility == Eligibility::Eligible);
        let (importance, cause) = if is_planned(name) {
            (Importance::Harmless, IN_MAINTENANCE)
        } else {
            (Importance::Effect.when(is_dead_node), "it does not answer the leader; check the machine, its network and its agent")
        };
        found.add(Condition {
            importance,
            ..condition(ConditionKind::ServerDown, Subject::Server(name.clone()), name, &title, cause, &commands)
        });
    }
    let voters = servers.iter().filter(|server| server.is_voter).count();
    let alive = servers.iter().filter(|server| server.is_voter && server.is_alive).count();
    let needed = voters / 2 + 1;
    // A single server never had a margin.
    if voters > 1 && alive <= needed {
        let title = "The cluster cannot lose another server";
        let cause = format!("{alive} of {voters} servers answer, and changes need {needed}; bring a server back, or add one");
        let mut absent = servers.iter().filter(|server| server.is_voter && !server.is_alive);
        let importance = Importance::Harmless.when(alive < voters && absent.all(|server| is_planned(&server.name)));
        found.add(Condition { importance, ..condition(ConditionKind::QuorumAtRisk, Subject::Cluster, "", title, &cause, &commands) });
    }
}
