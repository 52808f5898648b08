//! The specification of a namespace in HCL.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::types::namespace::{Namespace, NamespaceCapabilities, NamespaceNodePools};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blocks {
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    meta: BTreeMap<String, String>,
    capabilities: Option<Capabilities>,
    #[serde(default)]
    quota: String,
    node_pool_config: Option<NodePools>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodePools {
    default: String,
    allowed: Option<Vec<String>>,
    denied: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Capabilities {
    enabled_task_drivers: Vec<String>,
    disabled_task_drivers: Vec<String>,
    enabled_network_modes: Vec<String>,
    disabled_network_modes: Vec<String>,
}

pub fn from_blocks(Blocks { name, description, meta, capabilities, quota, node_pool_config }: Blocks) -> Namespace {
    let capabilities = capabilities.map(|capabilities| NamespaceCapabilities {
        enabled_task_drivers: capabilities.enabled_task_drivers,
        disabled_task_drivers: capabilities.disabled_task_drivers,
        enabled_network_modes: capabilities.enabled_network_modes,
        disabled_network_modes: capabilities.disabled_network_modes,
    });
    let node_pool_configuration =
        node_pool_config.map(|NodePools { default, allowed, denied }| NamespaceNodePools { default, allowed, denied });
    Namespace { name, description, meta: Some(meta), capabilities, quota, node_pool_configuration, ..Namespace::default() }
}
