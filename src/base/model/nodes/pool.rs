//! Node pools: groups of nodes that can have scheduler settings of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Text;
use crate::scheduler_config::{SchedulerAlgorithm, SchedulerConfig};

/// The pool of nodes and jobs that name none, and the pool that stands for every node. Both always exist and cannot be changed.
pub const BUILT_IN: [&str; 2] = [DEFAULT, ALL];
pub const DEFAULT: &str = "default";
pub const ALL: &str = "all";

/// A pool that was created explicitly. Nodes may name other pools, which then use the settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePool {
    pub name: Text,
    pub description: Text,
    pub meta: BTreeMap<Text, Text>,
    pub scheduler: PoolScheduler,
    pub create_index: u64,
    pub modify_index: u64,
    /// How long identities of its nodes are valid in Nomad. Only stored for clients that read it: certificates have their own lifetime.
    #[serde(default)]
    pub node_identity_ttl: Duration,
}

/// Settings of a pool that replace those of the cluster's scheduler configuration; `None`: the cluster's setting applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolScheduler {
    pub algorithm: Option<SchedulerAlgorithm>,
    pub memory_oversubscription: Option<bool>,
}

impl SchedulerConfig {
    /// The placement algorithm for jobs in this pool.
    pub fn algorithm_in(&self, pool: Option<&NodePool>) -> SchedulerAlgorithm {
        pool.and_then(|pool| pool.scheduler.algorithm).unwrap_or(self.algorithm)
    }

    /// Whether tasks of jobs in this pool may use more memory than they reserve.
    pub fn oversubscribes_memory_in(&self, pool: Option<&NodePool>) -> bool {
        pool.and_then(|pool| pool.scheduler.memory_oversubscription).unwrap_or(self.memory_oversubscription)
    }
}
