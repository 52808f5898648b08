//! The specification of a node pool in HCL.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use serde::Deserialize;

use crate::specification::Specification;
use pannier_api::types::node::{NodePool, NodePoolSchedulerConfiguration};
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

impl Specification for NodePool {
    const NOUN: &str = "node pool";

    type Hcl = Blocks;

    fn from_blocks(Blocks { node_pool }: Blocks) -> anyhow::Result<Self> {
        let mut pools = node_pool.into_iter();
        let (Some((name, pool)), None) = (pools.next(), pools.next()) else { bail!("it must describe one node pool") };
        let scheduler_configuration = pool.scheduler_config.map(|config| NodePoolSchedulerConfiguration {
            scheduler_algorithm: config.scheduler_algorithm,
            memory_oversubscription_enabled: config.memory_oversubscription_enabled,
        });
        let ttl = pool
            .node_identity_ttl
            .as_deref()
            .filter(|ttl| !ttl.is_empty())
            .map(go_duration::parse)
            .transpose()
            .context("node_identity_ttl")?;
        let node_identity_ttl = i64::try_from(ttl.unwrap_or_default().as_nanos())?;
        Ok(Self {
            name,
            description: pool.description,
            meta: Some(pool.meta),
            scheduler_configuration,
            node_identity_ttl,
            ..Self::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::init::{HCL_EXAMPLE, JSON_EXAMPLE};
    use super::*;
    use crate::specification::{from_hcl, from_json};

    #[test]
    fn both_examples_describe_the_same_pool() {
        let pool: NodePool = from_hcl(HCL_EXAMPLE, "pool.nomad.hcl").unwrap();
        assert_eq!((pool.name.as_str(), pool.meta.as_ref().unwrap().len()), ("example", 2));
        assert_eq!(pool, from_json(JSON_EXAMPLE).unwrap());
    }

    #[test]
    fn errors_name_the_problem() {
        for (source, wanted) in [
            ("node_pool \"a\" {", "a.hcl:1"),
            ("node_pool \"a\" {\n  descripton = \"x\"\n}", "descripton"),
            ("node_pool \"a\" {}\nnode_pool \"b\" {}", "one node pool"),
            ("", "node_pool"),
        ] {
            let problem = format!("{:#}", from_hcl::<NodePool>(source, "a.hcl").unwrap_err());
            assert!(problem.contains(wanted), "{source:?}: {problem}");
        }
    }
}
