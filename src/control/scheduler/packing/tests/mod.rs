//! Tests the packing core against the slow reference, and with unrealistic fleets and asks.

mod absurd;
mod against_reference;
mod cases;
mod shortlists;
mod soak;

use std::sync::Arc;

use super::*;
use crate::testing;
use pannier_model::scheduler_config::SchedulerAlgorithm;
use pannier_model::{Allocation, MebiBytes, MegaHertz, Node, NodeId, ResourceRequest};

pub fn requested(cpu: u64, memory: u64) -> ResourceRequest {
    ResourceRequest { cpu: MegaHertz(cpu), cores: 0, memory: MebiBytes(memory), disk: MebiBytes(0) }
}

pub fn sized(id: u128, cpu: u64, memory: u64) -> Node {
    let mut node = testing::node(id);
    node.resources.cpu = MegaHertz(cpu);
    node.resources.memory = MebiBytes(memory);
    node
}

/// An allocation on a node that holds `requested`.
pub fn holding(node: u128, requested: ResourceRequest) -> Arc<Allocation> {
    let mut row = testing::allocation(&testing::job("j", 1), 0, node);
    row.requested = requested;
    Arc::new(row)
}

/// A fleet of these nodes, each with the given amount in use.
pub fn fleet(nodes: &[(Node, ResourceRequest)]) -> Fleet {
    let mut fleet = Fleet::default();
    for (node, used) in nodes {
        fleet.set(&Arc::new(node.clone()), &[holding(node.id.0, *used)]);
    }
    fleet
}

/// Instances that any node of the fleet may take.
pub fn demand(fleet: &Fleet, requested: ResourceRequest, count: u32) -> Demand {
    let candidates = fleet.placeable().map(|ord| Candidate { ord, collisions: 0, affinity: 0.0 }).collect();
    Demand {
        requested,
        ports: PortDemand::default(),
        devices: DeviceDemand::default(),
        cores: CoreDemand::default(),
        algorithm: SchedulerAlgorithm::Binpack,
        anti_affinity: false,
        group_count: count,
        candidates,
        spreads: Vec::new(),
        distinct: Vec::new(),
        distinct_hosts: false,
        salt: 0,
    }
}

/// Every pick for `count` instances, in order.
pub fn place(fleet: &mut Fleet, demand: &Demand, count: u32) -> Vec<Pick> {
    let mut packer = Packer::new(fleet, demand.clone());
    let mut left = count;
    let mut picks = Vec::new();
    while let Some(pick) = packer.pick_run(left) {
        left -= pick.count;
        picks.push(pick);
    }
    picks
}

pub fn placed(picks: &[Pick]) -> u64 {
    picks.iter().map(|pick| u64::from(pick.count)).sum()
}

pub fn ids(fleet: &Fleet, picks: &[Pick]) -> Vec<(NodeId, u32)> {
    picks.iter().map(|pick| (fleet.node(pick.ord).id, pick.count)).collect()
}
