//! Chooses the node for a volume that a user creates.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::volume_on;
use crate::feasibility::Check;
use crate::view::StateView;
use pannier_model::volume::{MKDIR_PLUGIN, plugin_attribute};
use pannier_model::{MebiBytes, Node, NodeId, NodeStatus, Volume, node_pool};

/// The suitable node with the most free disk. With `node`, checks that one instead; it need not be eligible. `volume.node` is ignored.
///
/// # Errors
/// No node is suitable. The text says what the nodes lack.
pub fn node_for_volume(view: &dyn StateView, volume: &Volume, node: Option<NodeId>) -> Result<NodeId, String> {
    let checks: Vec<Check> = volume.constraints.iter().map(Check::from).collect();
    let name = &volume.name;
    if let Some(id) = node {
        let node = view.node(id).ok_or_else(|| format!("node {id} does not exist"))?;
        return judge(view, volume, &checks, &node)
            .map(|_| id)
            .map_err(|lack| format!("{} cannot take volume {name:?}: it {lack}", node.name));
    }
    let mut best: Option<(MebiBytes, Reverse<NodeId>)> = None;
    let mut lacks: BTreeMap<String, u32> = BTreeMap::new();
    for node in view.nodes() {
        let is_eligible = node.is_placeable() || node.status != NodeStatus::Ready;
        match if is_eligible { judge(view, volume, &checks, &node) } else { Err("is ineligible".to_owned()) } {
            Ok(free) => best = best.max(Some((free, Reverse(node.id)))),
            Err(lack) => *lacks.entry(lack).or_default() += 1,
        }
    }
    best.map(|(_, Reverse(id))| id).ok_or_else(|| {
        let count = |(lack, nodes): (&String, &u32)| if *nodes == 1 { format!("one {lack}") } else { format!("each of {nodes} {lack}") };
        let lacks: Vec<String> = lacks.iter().map(count).collect();
        format!("no node can take volume {name:?}: {}", if lacks.is_empty() { "there is none".to_owned() } else { lacks.join("; ") })
    })
}

/// The node's free disk, or what is wrong with the node.
fn judge(view: &dyn StateView, volume: &Volume, checks: &[Check], node: &Node) -> Result<MebiBytes, String> {
    if node.status != NodeStatus::Ready {
        return Err(format!("is {}", node.status.name()));
    }
    if !["", node_pool::ALL, &*node.pool].contains(&&*volume.node_pool) {
        return Err(format!("is not in pool {}", volume.node_pool));
    }
    if let Some(check) = checks.iter().find(|check| !check.holds_on(node)) {
        return Err(format!("does not meet `{}`", check.text()));
    }
    // A registered volume has no plugin. Every node that can manage volumes has the built-in one.
    let plugin = if volume.plugin.is_empty() { MKDIR_PLUGIN } else { &*volume.plugin };
    if !node.attributes.contains_key(plugin_attribute(plugin).as_str()) {
        return Err(format!("does not have the plugin {plugin}"));
    }
    let present = volume_on(view, node.id, &volume.namespace, &volume.name);
    if node.host_volumes.contains_key(&volume.name) || present.as_ref().is_some_and(|other| other.id != volume.id) {
        return Err("has a volume of this name".to_owned());
    }
    let free = node.resources.available().disk - view.usage_on_node(node).requested.disk;
    let needed = volume.reserved_disk() - present.map(|own| own.reserved_disk()).unwrap_or_default();
    if needed > free { Err(format!("has less than {needed} of disk free")) } else { Ok(free) }
}
