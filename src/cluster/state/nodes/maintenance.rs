//! Which machines are out of service on purpose.

use std::sync::Arc;

use crate::State;
use pannier_model::maintenance::Maintenance;
use pannier_model::node::{DrainStatus, MAINTENANCE, NodeEventKind};
use pannier_model::{Eligibility, Node, NodeId, NodeStatus};
use pannier_util::clock::Timestamp;

impl State {
    /// The node's maintenance, while the leader has steps left to take.
    pub fn active_maintenance(&self, node: NodeId) -> Option<&Arc<Maintenance>> {
        self.object::<Maintenance>(&node).filter(|maintenance| maintenance.is_active())
    }

    /// Whether the node has a maintenance in any phase, so that the cluster cannot count on it.
    pub fn is_in_maintenance(&self, node: &Node) -> bool {
        self.maintenance_since(node).is_some() || (self.active_maintenance(node.id).is_some() && !self.is_replaced_node(node))
    }

    /// Whether the node is being drained for a maintenance.
    pub fn has_maintenance_drain(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|node| node.drain.is_some() && self.maintenance_since(node).is_some())
    }

    /// When the drain of the node's maintenance began. `None` before that, and if it is not in maintenance.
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
