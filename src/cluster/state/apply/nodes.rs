//! Nodes: registration, status, eligibility, drain, removal.

use super::{Change, Transaction};
use crate::changes::AllocationChange;
use crate::command::Rejection;
use pannier_model::node::{NodeEvent, NodeEventKind};
use pannier_model::{AllocClientStatus, AllocDesiredStatus, Allocation, Eligibility, Node, NodeId, NodeStatus};
use pannier_util::clock::Timestamp;

impl Transaction<'_> {
    /// Keeps what the operator has set (eligibility, drain, hold) when an agent registers its node again.
    pub(super) fn register_node(&mut self, node: &Node, at: Timestamp) {
        let mut row = match self.state.nodes.get(&node.id) {
            Some(current) if current.same_registration(node) && current.status == NodeStatus::Ready => return,
            Some(current) => Node {
                eligibility: current.eligibility,
                drain: current.drain.clone(),
                last_drain: current.last_drain.clone(),
                hold: current.hold.clone(),
                create_index: current.create_index,
                events: current.events.clone(),
                ..node.clone()
            },
            None => Node {
                create_index: self.index,
                eligibility: Eligibility::Eligible,
                drain: None,
                last_drain: None,
                hold: None,
                events: Vec::new(),
                ..node.clone()
            },
        };
        if self.state.nodes.get(&node.id).is_none_or(|current| current.status != NodeStatus::Ready) {
            for event in &node.events {
                row.add_event(NodeEvent { index: self.index, ..*event });
            }
        }
        // The site may have been assigned since the leader proposed this.
        self.state.security.sites.label(&mut row);
        self.put_node(Node { status: NodeStatus::Ready, status_description: "".into(), status_updated_at: at, is_suspect: false, ..row });
    }

    pub(super) fn set_suspect(&mut self, nodes: &[NodeId], is_suspect: bool) {
        for id in nodes {
            if let Some(row) = self.state.nodes.get(id).filter(|row| row.status == NodeStatus::Ready && row.is_suspect != is_suspect) {
                self.put_node(Node { is_suspect, ..Node::clone(row) });
            }
        }
    }

    pub(super) fn update_node(
        &mut self,
        id: NodeId,
        at: Timestamp,
        event: Option<NodeEventKind>,
        change: impl FnOnce(&mut Node),
    ) -> Result<(), Rejection> {
        let current = self.state.nodes.get(&id).ok_or(Rejection::NodeNotFound)?;
        let mut row = Node::clone(current);
        change(&mut row);
        if row != **current {
            row.status_updated_at = at;
            if let Some(kind) = event {
                row.add_event(NodeEvent { kind, at, index: self.index });
            }
            self.put_node(row);
        }
        Ok(())
    }

    pub(super) fn purge_node(&mut self, id: NodeId, at: Timestamp) -> Result<(), Rejection> {
        let volumes: Vec<_> = self.state.volumes_of_node(id).filter(|volume| !volume.is_deleted()).collect();
        if let [volume, others @ ..] = volumes.as_slice() {
            let more = if others.is_empty() { String::new() } else { format!(" and of {} more", others.len()) };
            let message = format!(
                "the node has the data of volume {:?} ({}){more}; move its volumes, restore them on another node, or delete them first. \
                 `pannier volume status -node {}` lists them",
                volume.name,
                volume.id.short(),
                id.short()
            );
            return Err(Rejection::ObjectCheckFailed(message.into()));
        }
        self.state.hide_services_on(id);
        let before = self.state.nodes.remove(&id).ok_or(Rejection::NodeNotFound)?;
        self.resend_ties_of_peers(&before);
        self.settle_site_of_node(Some(&*before), None);
        self.changes.push(Change::Node { before: Some(before), after: None });
        self.state.collections.remove(&id);
        self.state.recount_usage(id);
        let running: Vec<_> = self.state.allocations_on_node(id).filter(|allocation| allocation.occupies()).cloned().collect();
        for allocation in running {
            let lost = Allocation {
                desired_status: AllocDesiredStatus::Stop,
                desired_description: "alloc was lost since its node was purged".into(),
                client_status: AllocClientStatus::Lost,
                alloc_modify_index: self.index,
                modify_time: at,
                ..Allocation::clone(&allocation)
            };
            self.put_allocation(lost, AllocationChange::Collected);
        }
        Ok(())
    }
}
