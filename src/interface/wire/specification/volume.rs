//! The specification of a volume in HCL.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::types::volume::{HostVolume, HostVolumeCapability, HostVolumeConstraint};
use pannier_config::reading::WrongField;
use pannier_config::tree::{self, Node};
use pannier_config::{ConfigText, Diagnostic};
use pannier_util::{byte_size, text_file};

/// Blocks that may occur several times.
const REPEATED: [&str; 2] = ["capability", "constraint"];

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Blocks {
    r#type: String,
    id: String,
    name: String,
    namespace: String,
    plugin_id: String,
    node_id: String,
    node_pool: String,
    host_path: String,
    capacity: String,
    capacity_min: String,
    capacity_max: String,
    capability: Vec<Capability>,
    constraint: Vec<Constraint>,
    parameters: BTreeMap<String, String>,
    backup: Option<super::backup::Block>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Capability {
    access_mode: String,
    attachment_mode: String,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Constraint {
    attribute: String,
    operator: String,
    value: String,
}

/// Parses the text for [`Blocks`].
pub fn parse(source: &str, file: &str) -> Result<Value, Vec<Diagnostic>> {
    let source = text_file::normalize(source);
    let text = ConfigText::read(&source, file)?;
    value(text.root(), &source, &text).map_err(|problem| vec![*problem])
}

pub fn from_blocks(blocks: Blocks) -> Result<HostVolume, WrongField> {
    if !matches!(blocks.r#type.as_str(), "" | "host") {
        return Err(WrongField::at("type", format!("must be \"host\", not {:?}: pannier has no CSI plugins", blocks.r#type)));
    }
    let size = |name: &str, text: &str| match text {
        "" => Ok(0),
        text => bytes(text).ok_or_else(|| WrongField::at(name, format!("{text:?} is not a size such as \"10GiB\""))),
    };
    let capability = |Capability { access_mode, attachment_mode }| HostVolumeCapability { access_mode, attachment_mode };
    let constraint =
        |Constraint { attribute, operator, value }| HostVolumeConstraint { l_target: attribute, r_target: value, operand: operator };
    Ok(HostVolume {
        id: blocks.id,
        name: blocks.name,
        namespace: blocks.namespace,
        plugin_id: blocks.plugin_id,
        node_id: blocks.node_id,
        node_pool: blocks.node_pool,
        host_path: blocks.host_path,
        capacity_bytes: size("capacity", &blocks.capacity)?,
        requested_capacity_min_bytes: size("capacity_min", &blocks.capacity_min)?,
        requested_capacity_max_bytes: size("capacity_max", &blocks.capacity_max)?,
        requested_capabilities: blocks.capability.into_iter().map(capability).collect(),
        constraints: blocks.constraint.into_iter().map(constraint).collect(),
        parameters: blocks.parameters,
        backup: blocks.backup.map(super::backup::Block::into_api).transpose()?,
        ..HostVolume::default()
    })
}

fn bytes(text: &str) -> Option<u64> {
    byte_size::parse(text, byte_size::Notation::Nomad)
}

/// Keeps repeated blocks apart. In JSON, any block may be in a list.
fn value(node: &Node, source: &str, text: &ConfigText) -> Result<Value, Box<Diagnostic>> {
    let members = match &node.value {
        tree::Value::Word => return Ok(source.get(node.span.clone()).unwrap_or_default().into()),
        tree::Value::Text(text) => return Ok(text.as_str().into()),
        tree::Value::List(_) => return Err(Box::new(text.problem_at(node.span.clone(), "a list cannot be in a list".to_owned()))),
        tree::Value::Object(members) => members,
    };
    let mut object = Map::new();
    for member in members {
        let items = match &member.value.value {
            tree::Value::List(items) => items.as_slice(),
            _ => std::slice::from_ref(&member.value),
        };
        for item in items {
            let item = value(item, source, text)?;
            match object.get_mut(&member.key) {
                Some(Value::Array(earlier)) => earlier.push(item),
                Some(_) => return Err(Box::new(text.problem_at(member.key_span.clone(), format!("`{}` is given twice", member.key)))),
                None if REPEATED.contains(&member.key.as_str()) => drop(object.insert(member.key.clone(), Value::Array(vec![item]))),
                None => drop(object.insert(member.key.clone(), item)),
            }
        }
    }
    Ok(Value::Object(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_in_nomad() {
        assert_eq!(["20G", "1.5 KiB", "2Mi", "7"].map(bytes), [20_000_000_000, 1536, 2 << 20, 7].map(Some));
        assert_eq!(["-1G", "GiB", "1X", "99999999999TB"].map(bytes), [None; 4]);
    }
}
