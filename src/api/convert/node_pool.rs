//! Node pools, in both directions.

use std::time::Duration;

use super::nanoseconds;
use super::scheduler::{algorithm_from, algorithm_name};
use crate::types::node::{NodePool, NodePoolSchedulerConfiguration};
use pannier_model::node_pool::{self, ALL, DEFAULT, PoolScheduler};

impl From<&node_pool::NodePool> for NodePool {
    fn from(pool: &node_pool::NodePool) -> Self {
        let PoolScheduler { algorithm, memory_oversubscription } = pool.scheduler;
        let scheduler = NodePoolSchedulerConfiguration {
            scheduler_algorithm: algorithm.map_or("", algorithm_name).to_owned(),
            memory_oversubscription_enabled: memory_oversubscription,
        };
        Self {
            name: pool.name.to_string(),
            description: pool.description.to_string(),
            meta: Some(pool.meta.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()),
            scheduler_configuration: (pool.scheduler != PoolScheduler::default()).then_some(scheduler),
            node_identity_ttl: nanoseconds(pool.node_identity_ttl),
            create_index: pool.create_index,
            modify_index: pool.modify_index,
        }
    }
}

/// A built-in pool, or one that exists only in the configuration of nodes.
pub fn unwritten(name: &str) -> NodePool {
    let description = match name {
        ALL => "Node pool with all nodes in the cluster.",
        DEFAULT => "Default node pool.",
        _ => "",
    };
    let (name, description) = (name.to_owned(), description.to_owned());
    NodePool { name, description, create_index: 1, modify_index: 1, ..NodePool::default() }
}

/// The pool in a request. The error is the name of an unknown algorithm.
pub fn from_request(request: &NodePool) -> Result<node_pool::NodePool, String> {
    let scheduler = request.scheduler_configuration.clone().unwrap_or_default();
    Ok(node_pool::NodePool {
        name: request.name.as_str().into(),
        description: request.description.as_str().into(),
        meta: request.meta.iter().flatten().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect(),
        scheduler: PoolScheduler {
            algorithm: algorithm_from(&scheduler.scheduler_algorithm)?,
            memory_oversubscription: scheduler.memory_oversubscription_enabled,
        },
        create_index: 0,
        modify_index: 0,
        node_identity_ttl: Duration::from_nanos(u64::try_from(request.node_identity_ttl).unwrap_or(0)),
    })
}
