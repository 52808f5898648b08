//! The specification of a variable in a file.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::specification::Specification;
use pannier_wire::types::variable::Variable;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Blocks {
    namespace: String,
    path: String,
    create_index: u64,
    modify_index: u64,
    items: BTreeMap<String, String>,
}

impl Specification for Variable {
    const NOUN: &str = "variable";

    type Hcl = Blocks;

    fn from_blocks(Blocks { namespace, path, create_index, modify_index, items }: Blocks) -> anyhow::Result<Self> {
        Ok(Self { namespace, path, create_index, modify_index, items: Some(items), ..Self::default() })
    }
}
