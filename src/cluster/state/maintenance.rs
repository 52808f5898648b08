//! Which machines are out of service on purpose.

use super::State;
use pannier_model::node::{DrainStatus, MAINTENANCE, NodeEventKind};
use pannier_model::{Eligibility, Node, NodeStatus};
use pannier_util::clock::Timestamp;

impl State {
    /// When the node's maintenance began. `None` if it is not in maintenance.
    pub fn maintenance_since(&self, node: &Node) -> Option<Timestamp> {
        let drain =
            node.last_drain.as_ref().filter(|drain| drain.status != DrainStatus::Cancelled && drain.meta.contains_key(MAINTENANCE))?;
        // The record outlasts the maintenance, and the node may have become ineligible again for another reason.
        let mut later = node.events.iter().rev().take_while(|event| event.kind != NodeEventKind::DrainStarted);
        let has_ended = node.eligibility == Eligibility::Eligible || later.any(|event| event.kind == NodeEventKind::Eligible);
        (!has_ended && !self.is_replaced_node(node)).then_some(drain.started_at)
    }

    /// Whether the node is down, and a machine that joined later has its name.
    pub fn is_replaced_node(&self, node: &Node) -> bool {
        node.status == NodeStatus::Down && self.nodes().any(|other| other.name == node.name && other.create_index > node.create_index)
    }
}
