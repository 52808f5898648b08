//! The specification of a quota in HCL.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde::Deserialize;

use crate::specification::Specification;
use pannier_wire::types::quota::{QuotaDevice, QuotaLimit, QuotaResources, QuotaSpec, QuotaStorage};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blocks {
    name: String,
    #[serde(default)]
    description: String,
    limit: Option<Limit>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    region: Option<String>,
    #[serde(default)]
    region_limit: Resources,
    #[serde(default)]
    variables_limit: i64,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Resources {
    cpu: i64,
    cores: i64,
    memory: i64,
    memory_max: i64,
    device: BTreeMap<String, Device>,
    storage: Option<Storage>,
    node_pool: BTreeMap<String, Resources>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Device {
    count: i64,
}

/// Numbers are read as text, because a size may have a unit.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Storage {
    variables: Option<String>,
    host_volumes: Option<String>,
}

impl Specification for QuotaSpec {
    const NOUN: &str = "quota";

    type Hcl = Blocks;

    fn from_blocks(Blocks { name, description, limit }: Blocks) -> anyhow::Result<Self> {
        let mut limits = Vec::new();
        if let Some(Limit { region, region_limit, variables_limit }) = limit {
            let region = region.unwrap_or_else(|| "global".to_owned());
            limits.push(QuotaLimit { region, region_limit: resources(String::new(), region_limit)?, variables_limit, hash: String::new() });
        }
        Ok(Self { name, description, limits, ..Self::default() })
    }
}

fn resources(node_pool: String, block: Resources) -> anyhow::Result<QuotaResources> {
    let storage = match block.storage {
        Some(Storage { variables, host_volumes }) => Some(QuotaStorage {
            variables_mb: mebibytes("variables", variables)?,
            host_volumes_mb: mebibytes("host_volumes", host_volumes)?,
        }),
        None => None,
    };
    Ok(QuotaResources {
        node_pool,
        cpu: block.cpu,
        cores: block.cores,
        memory_mb: block.memory,
        memory_max_mb: block.memory_max,
        devices: block.device.into_iter().map(|(name, device)| QuotaDevice { name, count: device.count.cast_unsigned() }).collect(),
        storage,
        node_pools: block.node_pool.into_iter().map(|(name, pool)| resources(name, pool)).collect::<anyhow::Result<_>>()?,
    })
}

fn mebibytes(name: &str, size: Option<String>) -> anyhow::Result<i64> {
    let Some(size) = size else { return Ok(0) };
    let units = [("MiB", 1), ("GiB", 1 << 10), ("TiB", 1 << 20), ("", 1)];
    let read = |(unit, factor): (&str, i64)| size.strip_suffix(unit)?.trim().parse::<i64>().ok()?.checked_mul(factor);
    units.into_iter().find_map(read).with_context(|| format!("{name}: must be a whole number of MiB, or such as \"2 GiB\", not {size:?}"))
}

#[cfg(test)]
mod tests {
    use super::super::{HCL_EXAMPLE, JSON_EXAMPLE};
    use super::*;
    use crate::specification::{from_hcl, from_json};

    fn read(region_limit: &str) -> anyhow::Result<QuotaResources> {
        let source = format!("name = \"a\"\nlimit {{\nregion_limit {{\n{region_limit}\n}}\n}}\n");
        Ok(from_hcl::<QuotaSpec>(&source, "a.hcl")?.limits.remove(0).region_limit)
    }

    #[test]
    fn both_examples_describe_the_same_quota() {
        let quota: QuotaSpec = from_hcl(HCL_EXAMPLE, "spec.hcl").unwrap();
        assert_eq!(quota.limits[0].region_limit.node_pools[0].memory_mb, 100);
        assert_eq!(quota, from_json(JSON_EXAMPLE).unwrap());
    }

    #[test]
    fn sizes_may_have_a_unit() {
        let storage = read("storage {\nvariables = -1\nhost_volumes = \"2 GiB\"\n}").unwrap().storage;
        assert_eq!(storage, Some(QuotaStorage { variables_mb: -1, host_volumes_mb: 2048 }));
    }

    #[test]
    fn errors_name_the_problem() {
        for (source, wanted) in [
            ("memroy = 1", "did you mean `memory`"),
            ("cpu = \"lots\"", "must be a whole number"),
            ("device \"gpu\" {}", "`count` is missing"),
            ("storage {\nvariables = \"1 kB\"\n}", "2 GiB"),
        ] {
            let problem = format!("{:#}", read(source).unwrap_err());
            assert!(problem.contains(wanted), "{source:?}: {problem}");
        }
    }
}
