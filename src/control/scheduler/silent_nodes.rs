//! An instance on a silent node may still work: often only its agent or the link to the servers has failed. So it is given up only for a
//! replacement. Until then it has the status `unknown`, and goes on if its node returns.
//!
//! Reconciliation treats such an instance as lost. This module takes the stop back if the placement has found no node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::decision::Decision;
use crate::packing::Fleet;
use crate::reconcile::{StopOrder, WaitingAllocation};
use crate::view::StateView;
use pannier_model::node::NodeEventKind;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Node, NodeId, NodeStatus, StopReason};
use pannier_util::clock::Timestamp;

/// When a link is back, its nodes register within this time. It is longer than their longest pause between two attempts.
const RETURN_TIME: Duration = Duration::from_secs(20);

/// The nodes that take no replacement now. Nodes behind one broken link fall silent and return one after the other, and would otherwise
/// replace each other's instances.
#[derive(Default)]
pub struct UnsteadyNodes {
    pub nodes: BTreeSet<NodeId>,
    /// When the first node that has returned counts as steady.
    until: Option<Timestamp>,
}

impl UnsteadyNodes {
    /// `silent` are the allocations to replace.
    pub fn of(view: &dyn StateView, fleet: &Fleet, silent: &[Arc<Allocation>], now: Timestamp) -> Self {
        let mut unsteady = Self::default();
        let Some(since) = silent.iter().filter_map(|row| Some(view.node(row.node_id)?.status_updated_at)).min() else { return unsteady };
        for node in fleet.placeable().map(|ord| fleet.node(ord)) {
            let steady_at = returned_at(node).filter(|at| (since..=now).contains(at)).map(|at| at + RETURN_TIME).filter(|at| *at > now);
            if node.is_suspect || steady_at.is_some() {
                unsteady.nodes.insert(node.id);
                unsteady.until = unsteady.until.into_iter().chain(steady_at).min();
            }
        }
        unsteady
    }
}

fn returned_at(node: &Node) -> Option<Timestamp> {
    let after_silence = node.events.iter().skip_while(|event| event.kind != NodeEventKind::HeartbeatMissed);
    after_silence.filter(|event| event.kind == NodeEventKind::Registered).map(|event| event.at).max()
}

impl Decision {
    /// Takes back the stop of each `silent` allocation that has got no replacement.
    pub fn keep_unreplaced(&mut self, mut silent: Vec<Arc<Allocation>>, unsteady: &UnsteadyNodes) {
        if silent.is_empty() {
            return;
        }
        let replaced: BTreeSet<AllocId> = self.placements.iter().flat_map(|row| &row.runs).filter_map(|run| run.previous).collect();
        silent.retain(|row| !replaced.contains(&row.id));
        let kept: BTreeSet<AllocId> = silent.iter().map(|row| row.id).collect();
        self.stops.retain(|stop| !kept.contains(&stop.alloc));
        let unmarked = silent.into_iter().filter(|row| row.client_status != AllocClientStatus::Unknown);
        self.waiting_allocations.extend(unmarked.map(|alloc| WaitingAllocation { alloc, at: None, disconnected: true }));
        // No change of the state marks that time, so it would not wake the blocked evaluation.
        let retry = unsteady.until.filter(|_| !self.failed.is_empty());
        self.next_set = self.next_set.into_iter().chain(retry).min();
    }

    /// Gives the status `unknown` to each stopped allocation whose node is disconnected. That may last for as long as `lost_after`.
    pub fn mark_unconfirmed_stops(&mut self, view: &dyn StateView, allocations: &[Arc<Allocation>]) {
        let needs_mark = |row: &Allocation| {
            matches!(row.client_status, AllocClientStatus::Pending | AllocClientStatus::Running)
                && view.node(row.node_id).is_some_and(|node| node.status == NodeStatus::Disconnected)
        };
        for stop in self.stops.iter_mut().filter(|stop| stop.client_status.is_none()) {
            if view.allocation(stop.alloc).is_some_and(|row| needs_mark(&row)) {
                stop.client_status = Some(AllocClientStatus::Unknown);
            }
        }
        for row in allocations.iter().filter(|row| row.is_server_terminal() && needs_mark(row)) {
            let Some(reason) = StopReason::of(row) else { continue };
            if self.stops.iter().all(|stop| stop.alloc != row.id) {
                self.stops.push(StopOrder { alloc: row.id, reason, client_status: Some(AllocClientStatus::Unknown) });
            }
        }
    }
}
