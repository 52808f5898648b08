//! Quota specifications and their usage. In limits, 0 means no limit, and a negative number allows nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Number;

use super::null_as_default;

/// Limits for what the namespaces that name this quota use together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct QuotaSpec {
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub description: String,
    /// At most one: that for the region of the cluster.
    #[serde(deserialize_with = "null_as_default")]
    pub limits: Vec<QuotaLimit>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The limits in a region, or the usage there.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct QuotaLimit {
    #[serde(deserialize_with = "null_as_default")]
    pub region: String,
    #[serde(deserialize_with = "null_as_default")]
    pub region_limit: QuotaResources,
    /// The older name of `Storage.VariablesMB`. It applies if that is 0.
    #[serde(deserialize_with = "null_as_default")]
    pub variables_limit: i64,
    /// The key of this limit in the usage. The server sets it.
    #[serde(deserialize_with = "null_as_default")]
    pub hash: String,
}

/// Amounts in a region, or in one of its node pools.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct QuotaResources {
    /// Only in the items of `NodePools`.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "String::is_empty")]
    pub node_pool: String,
    #[serde(rename = "CPU", deserialize_with = "null_as_default")]
    pub cpu: i64,
    #[serde(deserialize_with = "null_as_default")]
    pub cores: i64,
    #[serde(rename = "MemoryMB", deserialize_with = "null_as_default")]
    pub memory_mb: i64,
    #[serde(rename = "MemoryMaxMB", deserialize_with = "null_as_default")]
    pub memory_max_mb: i64,
    #[serde(deserialize_with = "null_as_default")]
    pub devices: Vec<QuotaDevice>,
    /// Only for the region.
    pub storage: Option<QuotaStorage>,
    /// Only for the region.
    #[serde(deserialize_with = "null_as_default")]
    pub node_pools: Vec<QuotaResources>,
}

/// A number of devices.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct QuotaDevice {
    /// `type`, `vendor/type` or `vendor/type/name`.
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    /// Clients have an unsigned number here, so a negative limit is written as its two's complement. Both forms are read.
    #[serde(deserialize_with = "wrapping")]
    pub count: u64,
}

/// Sizes of stored data, in MiB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QuotaStorage {
    #[serde(rename = "VariablesMB", deserialize_with = "null_as_default")]
    pub variables_mb: i64,
    /// The capacities of volumes. Host volumes of a node's configuration do not count.
    #[serde(rename = "HostVolumesMB", deserialize_with = "null_as_default")]
    pub host_volumes_mb: i64,
}

/// What the namespaces of a quota use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct QuotaUsage {
    pub name: String,
    /// By the `Hash` of the limit. Amounts are rounded up.
    #[serde(deserialize_with = "null_as_default")]
    pub used: BTreeMap<String, QuotaLimit>,
    /// Those namespaces of the quota that the caller may list (pannier's own).
    #[serde(deserialize_with = "null_as_default")]
    pub namespaces: Vec<String>,
    /// Usage beside limits, for display (pannier's own).
    #[serde(deserialize_with = "null_as_default")]
    pub rows: Vec<QuotaRow>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// One resource of a quota.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct QuotaRow {
    /// Such as `memory`, or `cpu in node pool gpu`.
    pub resource: String,
    /// With its unit.
    pub used: String,
    /// With its unit, or `no limit`.
    pub limit: String,
    /// The part of the limit that is used. It is above 100 after a limit was lowered.
    pub percent: Option<u64>,
}

fn wrapping<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let Some(number) = Option::<Number>::deserialize(deserializer)? else { return Ok(0) };
    number.as_u64().or(number.as_i64().map(i64::cast_unsigned)).ok_or_else(|| serde::de::Error::custom("must be a whole number"))
}
