//! Tells whether the only server of a cluster is cut off. It needs no quorum, so it would take its own fault for the primary's.

use std::time::Duration;

use pannier_model::{Node, NodeId, NodeStatus};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// Nodes that fall silent at the same moment are marked as down within this time of each other.
const TOGETHER_WITHIN: Duration = Duration::from_secs(60);

/// Whether the server hears no other machine, and has lost another one together with the primary.
pub(super) fn is_cut_off(state: &State, only_server: &str, primary: NodeId, now: Timestamp) -> bool {
    let Some(primary) = state.node(primary).filter(|node| *node.name != *only_server && node.is_unreachable()) else { return false };
    let others = || state.nodes().filter(|node| *node.name != *only_server && node.id != primary.id);
    if others().any(|node| node.status == NodeStatus::Ready && !node.is_suspect) {
        return false;
    }
    let lost_at = |node: &Node| if node.status == NodeStatus::Ready { now } else { node.status_updated_at };
    others().any(|node| lost_at(node) + TOGETHER_WITHIN >= lost_at(primary))
}
