//! The specification of a volume in HCL.

use anyhow::anyhow;
use serde_json::Value;

use crate::specification::Specification;
use pannier_config::Diagnostic;
use pannier_wire::specification::volume;
use pannier_wire::types::volume::HostVolume;

impl Specification for HostVolume {
    const NOUN: &str = "volume";

    type Hcl = volume::Blocks;

    fn parse(source: &str, file: &str) -> Result<Value, Vec<Diagnostic>> {
        volume::parse(source, file)
    }

    fn from_blocks(blocks: Self::Hcl) -> anyhow::Result<Self> {
        volume::from_blocks(blocks).map_err(|wrong| anyhow!("{wrong}"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::init::{HCL_EXAMPLE, JSON_EXAMPLE};
    use super::*;
    use crate::specification::from_hcl;

    #[test]
    fn only_capabilities_and_constraints_may_be_repeated() {
        let read = |source: &str| from_hcl::<HostVolume>(&source.repeat(2), "volume.hcl");
        assert_eq!(read("constraint {\n attribute = \"a\"\n value = 1\n}\n").unwrap().constraints.len(), 2);
        assert!(format!("{:#}", read("name = \"a\"\n").unwrap_err()).contains("given twice"));
    }

    #[test]
    fn both_examples_describe_the_same_volume() {
        let volume: HostVolume = from_hcl(HCL_EXAMPLE, "volume.hcl").unwrap();
        assert_eq!((volume.requested_capacity_min_bytes, volume.requested_capabilities.len()), (1 << 30, 1));
        assert_eq!(volume, from_hcl(JSON_EXAMPLE, "volume.json").unwrap());
    }
}
