//! Namespaces.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::null_as_default;

/// A namespace, as it is read and written.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Namespace {
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub description: String,
    /// The name of a quota specification, or empty.
    #[serde(deserialize_with = "null_as_default")]
    pub quota: String,
    pub capabilities: Option<NamespaceCapabilities>,
    pub node_pool_configuration: Option<NamespaceNodePools>,
    pub meta: Option<BTreeMap<String, String>>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Drivers and network modes that jobs of a namespace may use. The lists of disabled names take precedence.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NamespaceCapabilities {
    /// If empty, all are enabled.
    #[serde(deserialize_with = "null_as_default")]
    pub enabled_task_drivers: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub disabled_task_drivers: Vec<String>,
    /// If empty, all are enabled.
    #[serde(deserialize_with = "null_as_default")]
    pub enabled_network_modes: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub disabled_network_modes: Vec<String>,
}

/// Node pools that jobs of a namespace may use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NamespaceNodePools {
    /// For jobs that name no pool. It is always allowed.
    #[serde(deserialize_with = "null_as_default")]
    pub default: String,
    /// Globs. An empty list allows only the default pool.
    pub allowed: Option<Vec<String>>,
    /// Globs. Only one of the two lists may be set.
    #[serde(deserialize_with = "null_as_default")]
    pub denied: Vec<String>,
}
