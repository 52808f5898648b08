//! What reconciliation decides for one group.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::budget::Obstacle;
use pannier_model::allocation::RescheduleEvent;
pub use pannier_model::job_report::ChangeCounts;
use pannier_model::{AllocClientStatus, AllocId, Allocation, DeploymentGroup, JobRef, NodeId, StopReason};
use pannier_util::clock::Timestamp;

#[derive(Debug, Default)]
pub struct GroupChanges {
    /// Stops that depend on no other change.
    pub stops: Vec<StopOrder>,
    /// The exceptions among `stops`: allocations on silent nodes that are lost only if a replacement gets a place.
    pub silent: Vec<Arc<Allocation>>,
    /// Allocations that continue under the newest specification.
    pub in_place: Vec<Arc<Allocation>>,
    /// Allocations that wait for a later evaluation.
    pub waiting_allocations: Vec<WaitingAllocation>,
    /// Instances that need a place.
    pub places: Vec<Instance>,
    /// Allocations that stay where they are and count for spreads and distinct conditions. In-place updates and allocations
    /// that `places` may still stop are among them.
    pub keep: Vec<Arc<Allocation>>,
    /// Allocations that keep their place while their node is away or held. They are updated later, and no deployment waits for that.
    pub away: BTreeSet<AllocId>,
    /// Number of destructive updates that wait until the newest instances run.
    pub put_off: u32,
    /// How many of `places` may replace a running instance, less the number of others that find a place.
    pub capacity: usize,
    /// What keeps the update from stopping as many instances as its own pace allows.
    pub obstacle: Option<Obstacle>,
    /// Old instances of other groups that have the volumes of `places`. They stop if an instance gets its place.
    pub displaces: Vec<AllocId>,
    pub counts: ChangeCounts,
    /// When the next set of updates may start (`update.stagger`), if nothing else delays it.
    pub next_set: Option<Timestamp>,
    /// The group needs a deployment of its newest specification.
    pub starts_deployment: bool,
    /// The group's state in a deployment that starts now; `None` if the group is in no deployment.
    pub initial_state: Option<DeploymentGroup>,
    /// A failed instance waits to be rescheduled, or its deployment never learned its health.
    pub waits: bool,
    /// The deployment still has something to do or to wait for in this group.
    pub unfinished: bool,
    /// The group waits for its conditions, or is a step that has not succeeded. The deployment cannot end, and gets no instances from it.
    pub holds_deployment: bool,
}

impl GroupChanges {
    /// Gives a more exact reason to the migrations of these allocations.
    pub fn explain_migrations(&mut self, allocations: &BTreeSet<AllocId>, reason: StopReason) {
        for stop in self.stops.iter_mut().filter(|stop| stop.reason == StopReason::Migrating && allocations.contains(&stop.alloc)) {
            stop.reason = reason;
        }
    }

    /// Places the successors of these allocations on the same nodes, if there is room.
    pub fn prefer_same_node(&mut self, allocations: &BTreeSet<AllocId>) {
        for place in &mut self.places {
            place.planned = place.planned.or(place.previous.as_ref().filter(|row| allocations.contains(&row.id)).map(|row| row.node_id));
        }
    }

    /// Whether the group has instances, and all are on nodes that are away.
    pub fn is_all_away(&self) -> bool {
        !self.away.is_empty() && self.places.is_empty() && self.keep.iter().all(|allocation| self.away.contains(&allocation.id))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopOrder {
    pub alloc: AllocId,
    pub reason: StopReason,
    /// Set if the node can no longer report the status.
    pub client_status: Option<AllocClientStatus>,
}

/// An allocation that waits for a follow-up evaluation.
#[derive(Debug)]
pub struct WaitingAllocation {
    pub alloc: Arc<Allocation>,
    /// `None`: the allocation waits for its node, not for a time.
    pub at: Option<Timestamp>,
    /// The node is disconnected: the allocation becomes `unknown`, and `lost` at `at`. Otherwise it failed and is rescheduled at `at`.
    pub disconnected: bool,
}

/// An instance that needs a place, or several that differ only in their index.
#[derive(Clone, Debug)]
pub struct Instance {
    pub index: u32,
    /// Number of instances, with consecutive indexes from `index` on. More than one only for plain instances.
    pub count: u32,
    pub previous: Option<Arc<Allocation>>,
    pub predecessor_action: PredecessorAction,
    /// Neither the previous instance nor this one may run on the previous node, so stopping the previous instance makes no capacity.
    pub must_move: bool,
    /// Earlier reschedule attempts, oldest first.
    pub reschedules: Vec<RescheduleEvent>,
    /// Nodes where it failed.
    pub penalised: Vec<NodeId>,
    /// The only node that it may run on (system jobs, and releases in stages).
    pub only_on: Option<NodeId>,
    /// The node that it gets if there is room.
    pub planned: Option<NodeId>,
    /// Runs beside the others until it is promoted.
    pub canary: bool,
    /// The older specification to run, if the newest must wait.
    pub spec: Option<JobRef>,
}

impl Instance {
    pub fn new(index: u32) -> Self {
        Self {
            index,
            count: 1,
            previous: None,
            predecessor_action: PredecessorAction::Settled,
            must_move: false,
            reschedules: Vec::new(),
            penalised: Vec::new(),
            only_on: None,
            planned: None,
            canary: false,
            spec: None,
        }
    }

    /// The part of a run of instances with the indexes `first..end`, if there is any.
    pub fn between(&self, first: u32, end: u32) -> Option<Self> {
        (first < end).then(|| Self { index: first, count: end - first, ..self.clone() })
    }

    /// Total number of instances.
    pub fn number(instances: &[Self]) -> u32 {
        instances.iter().fold(0u32, |number, instance| number.saturating_add(instance.count))
    }

    /// Whether the instance has neither a predecessor nor a required node.
    pub fn is_plain(&self) -> bool {
        self.previous.is_none() && self.only_on.is_none()
    }
}

/// What happens to the instance that is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PredecessorAction {
    /// It has ended, or its stop is already ordered.
    Settled,
    /// Stopped once the replacement has a place.
    StopWhenPlaced,
    /// Stopped once the replacement has a place, or if the replacement could run in its place.
    StopToFreeCapacity,
}
