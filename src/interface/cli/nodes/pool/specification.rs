//! The specification of a node pool in HCL.

use anyhow::anyhow;

use crate::specification::Specification;
use pannier_wire::specification::node_pool;
use pannier_wire::types::node::NodePool;

impl Specification for NodePool {
    const NOUN: &str = "node pool";

    type Hcl = node_pool::Blocks;

    fn from_blocks(blocks: Self::Hcl) -> anyhow::Result<Self> {
        node_pool::from_blocks(blocks).map_err(|wrong| anyhow!("{wrong}"))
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
