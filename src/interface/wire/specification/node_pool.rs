//! The specification of a node pool in HCL.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::types::node::{NodePool, NodePoolSchedulerConfiguration};
use pannier_config::reading::WrongField;
use pannier_util::go_duration;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blocks {
    node_pool: BTreeMap<String, Pool>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Pool {
    description: String,
    meta: BTreeMap<String, String>,
    node_identity_ttl: Option<String>,
    scheduler_config: Option<SchedulerConfig>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchedulerConfig {
    #[serde(default)]
    scheduler_algorithm: String,
    memory_oversubscription_enabled: Option<bool>,
}

pub fn from_blocks(Blocks { node_pool }: Blocks) -> Result<NodePool, WrongField> {
    let mut pools = node_pool.into_iter();
    let (Some((name, pool)), None) = (pools.next(), pools.next()) else {
        return Err(WrongField::at("node_pool", "a file must describe one node pool"));
    };
    let scheduler_configuration = pool.scheduler_config.map(|config| NodePoolSchedulerConfiguration {
        scheduler_algorithm: config.scheduler_algorithm,
        memory_oversubscription_enabled: config.memory_oversubscription_enabled,
    });
    let ttl = pool.node_identity_ttl.as_deref().filter(|ttl| !ttl.is_empty()).map(go_duration::parse).transpose();
    let ttl = ttl.map_err(|error| WrongField::at(&format!("node_pool.{name}.node_identity_ttl"), error.to_string()))?;
    let node_identity_ttl = crate::convert::nanoseconds(ttl.unwrap_or_default());
    Ok(NodePool {
        name,
        description: pool.description,
        meta: Some(pool.meta),
        scheduler_configuration,
        node_identity_ttl,
        ..NodePool::default()
    })
}
