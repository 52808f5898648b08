//! What the packing core is asked to place, in numbers only.

use super::NodeOrd;
use super::cores::CoreDemand;
use super::devices::DeviceDemand;
use pannier_model::ResourceRequest;
use pannier_model::network::PortRange;
use pannier_model::scheduler_config::SchedulerAlgorithm;

/// The value on an axis of a node that has no such value.
pub const NO_VALUE: u32 = u32::MAX;

/// Equal instances of one group and the nodes that may take them.
#[derive(Clone, Debug)]
pub struct Demand {
    /// The request of one instance. The compute of whole cores is added per node.
    pub requested: ResourceRequest,
    pub ports: PortDemand,
    pub devices: DeviceDemand,
    pub cores: CoreDemand,
    pub algorithm: SchedulerAlgorithm,
    /// Whether instances of the group avoid each other's nodes.
    pub anti_affinity: bool,
    /// The group's count: the divisor of the job anti-affinity.
    pub group_count: u32,
    /// Ascending by ordinal.
    pub candidates: Vec<Candidate>,
    pub spreads: Vec<SpreadAxis>,
    pub distinct: Vec<DistinctAxis>,
    /// At most one instance per node; nodes that have one already are not candidates.
    pub distinct_hosts: bool,
    /// Varies the choice of dynamic ports.
    pub salt: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub ord: NodeOrd,
    /// Instances of the same group that are there already.
    pub collisions: u32,
    /// Weight of the met affinities, divided by the weight of all: -1..=1.
    pub affinity: f64,
}

#[derive(Clone, Debug, Default)]
pub struct PortDemand {
    /// Host ports by number, and whether they may be shared.
    pub fixed: Vec<(u16, bool)>,
    /// One port of each.
    pub ranges: Vec<PortRange>,
    /// How many ports of the node's dynamic range.
    pub dynamic: u16,
}

impl PortDemand {
    pub fn is_empty(&self) -> bool {
        self.fixed.is_empty() && self.ranges.is_empty() && self.dynamic == 0
    }
}

/// An attribute whose values instances are spread over.
#[derive(Clone, Debug)]
pub struct SpreadAxis {
    /// The ordinal of each candidate's value, or [`NO_VALUE`].
    pub values: Vec<u32>,
    /// Number of instances on each value now.
    pub used: Vec<u32>,
    pub goal: SpreadGoal,
}

#[derive(Clone, Debug)]
pub enum SpreadGoal {
    /// The same number of instances on each value.
    Even,
    /// The wanted number of instances on each value (`None`: unwanted), and this axis' share of all weights.
    Targets { wanted: Vec<Option<f64>>, weight_share: f64 },
}

/// An attribute of which each value may be used `limit` times (`distinct_property`).
#[derive(Clone, Debug)]
pub struct DistinctAxis {
    pub values: Vec<u32>,
    pub used: Vec<u32>,
    pub limit: u32,
}

impl DistinctAxis {
    pub fn admits(&self, slot: usize) -> bool {
        let value = self.values[slot];
        value != NO_VALUE && self.used[value as usize] < self.limit
    }
}
