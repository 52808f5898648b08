//! Stores what nodes report on their part of the network, and gives them blocks.

use std::collections::BTreeSet;

use crate::{Server, ServerError};
use pannier_model::NodeId;
use pannier_model::cluster_network::{Ipv4Net, MAX_BLOCKS, NetworkMember, NetworkReport, Problem, ProblemKind, PublicKey, Settings};
use pannier_model::endpoint::Endpoints;
use pannier_state::State;
use pannier_state::objects::Write;
use pannier_util::clock::Timestamp;

/// Limits of what is stored of a report. The length of a message is in characters.
const MAX_ENDPOINTS: usize = 8;
const MAX_PROBLEMS: usize = 8;
const MAX_MESSAGE: usize = 500;

impl Server {
    /// Runs on the leader. Fails if the node has fewer blocks than it needs, so that it asks again.
    pub(crate) async fn record_network_report(&self, node: NodeId, report: NetworkReport) -> Result<(), ServerError> {
        // Otherwise two nodes could choose the same free block.
        let _turn = self.network.reporting.lock().await;
        let state = self.store().load();
        let Some(settings) = state.network_settings() else { return Ok(()) };
        let wanted = usize::from(report.blocks).max(1);
        let member =
            after_report(&state, &settings, node, report, Timestamp::now()).map_err(|problem| ServerError::Invalid(vec![problem]))?;
        let (has_enough, index) = (member.blocks.len() >= wanted, member.modify_index);
        if state.object::<NetworkMember>(&node).is_none_or(|stored| **stored != member) {
            self.propose(Write::put(member).if_index(Some(index)).into()).await?;
        }
        if has_enough { Ok(()) } else { Err(ServerError::Invalid(vec![no_block(&settings)])) }
    }
}

fn no_block(settings: &Settings) -> String {
    format!(
        "the node gets no further block of addresses: {} has no free one, or the node has {MAX_BLOCKS}; purge nodes that are gone, and \
         their blocks are free after an hour",
        settings.range
    )
}

/// The node's record after its report, with an event for each change.
pub(super) fn after_report(
    state: &State,
    settings: &Settings,
    node: NodeId,
    mut report: NetworkReport,
    now: Timestamp,
) -> Result<NetworkMember, String> {
    if !state.is_node_of_cluster(node) {
        return Err("the node is not registered in this cluster".to_owned());
    }
    // Peers know a node by its key. A node with another's key would take over its traffic.
    let keys = |report: &NetworkReport| [report.key, report.next_key];
    let is_own = |key: &Option<PublicKey>| key.is_some() && keys(&report).contains(key);
    if let Some(other) = state.objects::<NetworkMember>().find(|other| other.node != node && keys(&other.report).iter().any(is_own)) {
        return Err(format!(
            "node {} has the same key: a data directory was copied; run `pannier node reset-identity`",
            other.node.short()
        ));
    }
    report.endpoints.truncate(MAX_ENDPOINTS);
    report.problems.truncate(MAX_PROBLEMS);
    for problem in &mut report.problems {
        problem.message = problem.message.chars().take(MAX_MESSAGE).collect::<String>().into();
    }
    let mut member = state.object::<NetworkMember>(&node).map_or_else(|| new_member(node), |stored| NetworkMember::clone(stored));
    member.released_at = None;
    member.blocks.retain(|block| settings.has_block(*block));
    let wanted = usize::from(report.blocks).max(1);
    if member.blocks.len() < wanted {
        add_blocks(state, settings, &mut member, wanted.min(MAX_BLOCKS), now);
    }
    if member.blocks.len() < wanted {
        report.problems.retain(|problem| problem.kind != ProblemKind::Addresses);
        report.problems.push(Problem { kind: ProblemKind::Addresses, message: no_block(settings).into() });
    }
    for event in events(&member.report, &report) {
        member.add_event(now, &event);
    }
    Ok(NetworkMember { report, ..member })
}

pub(super) fn new_member(node: NodeId) -> NetworkMember {
    NetworkMember {
        node,
        blocks: Vec::new(),
        report: NetworkReport::default(),
        events: Vec::new(),
        released_at: None,
        create_index: 0,
        modify_index: 0,
    }
}

fn add_blocks(state: &State, settings: &Settings, member: &mut NetworkMember, wanted: usize, now: Timestamp) {
    let mut taken = BTreeSet::new();
    taken.extend(state.objects::<NetworkMember>().flat_map(|other| &other.blocks).map(Ipv4Net::network));
    for block in settings.blocks().filter(|block| !taken.contains(&block.network())).take(wanted - member.blocks.len()) {
        member.blocks.push(block);
        member.add_event(now, &format!("got the block {block}"));
    }
}

fn events(before: &NetworkReport, after: &NetworkReport) -> Vec<String> {
    let mut events = Vec::new();
    if before.key.is_some() && after.key.is_some() && before.key != after.key {
        events.push("replaced its key".to_owned());
    }
    if let (Some(old), Some(new)) = (before.endpoints.first(), after.endpoints.first())
        && old != new
    {
        events.push(format!("changed its address from {old} to {new}"));
    }
    if let (Some(old), Some(new)) = (before.public_address, after.public_address)
        && old != new
    {
        events.push(format!("changed its public address from {old} to {new}"));
    }
    let lasting = before.problems.iter().filter(|problem| problem.kind != ProblemKind::Repaired);
    let ended = lasting.filter(|problem| after.problems.iter().all(|other| other.kind != problem.kind));
    events.extend(ended.map(|problem| format!("resolved: {}", problem.message)));
    events.extend(after.problems.iter().filter(|problem| !before.problems.contains(problem)).map(|problem| problem.message.to_string()));
    events
}

/// Removes the cluster addresses that are not in the node's own blocks. They could give an allocation the identity of another one.
pub(crate) fn drop_foreign_addresses(state: &State, node: NodeId, endpoints: &mut Endpoints) {
    let owns = |address| state.network_member(node).is_some_and(|member| member.owns(address));
    if let Some(address) = endpoints.cluster_addresses.iter().find(|address| !owns(**address)) {
        tracing::warn!(%node, %address, "a node reported a cluster address outside its blocks; it is ignored");
    }
    endpoints.cluster_addresses.retain(|address| owns(*address));
    for instance in &mut endpoints.services {
        instance.cluster_address = instance.cluster_address.filter(|address| owns(*address.ip()));
    }
}
