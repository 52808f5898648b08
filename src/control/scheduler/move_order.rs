//! Applies [the order of a replacement](pannier_model::workflow::order) to drains, rebalancing, and the planned moves of volumes.
//!
//! A working instance that has to move goes on while it is needed: until its successor is healthy, if its group starts first, and until
//! the dependents that move with it have ended. The deadline of a drain ends both waits. The new node keeps the order of the starts.
//! After a move was cancelled, a successor that fails goes back to the node of the old instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::budget::Judge;
use crate::decision::Decision;
use crate::quota::Budget;
use crate::reconcile::{GroupChanges, PredecessorAction, StopOrder, retire_because};
use crate::same_node::groups_on_its_node;
use crate::view::StateView;
use crate::{deployment, steps, volumes};
use pannier_model::event_cause::EventCause;
use pannier_model::standby::{SwitchCause, TakeoverKind};
use pannier_model::verdict::{Failure, Verdict};
use pannier_model::volume::VolumeOperation;
use pannier_model::workflow::order::{Leaving, due_to_stop};
use pannier_model::{AllocId, Allocation, Job, JobType, NodeId, StopReason, TaskGroup, Text, Volume};
use pannier_util::clock::Timestamp;

/// Why an instance that has to move goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stay {
    #[error("it serves until its successor {} is healthy", .0.short())]
    Successor(AllocId),
    #[error("it runs until the instances that depend on it have ended")]
    Dependents,
}

/// What the order changes about one decision.
#[derive(Default)]
pub struct MoveOrder {
    /// The instances that stop because they need a group whose volume is moving.
    pub followers: BTreeSet<AllocId>,
    /// The instances that have to move, and go on for now.
    pub staying: BTreeSet<AllocId>,
    /// For each of `staying`.
    reasons: BTreeMap<AllocId, Stay>,
    /// The instances that have their successors already. They no longer count for their groups.
    pub succeeded: BTreeSet<AllocId>,
    /// The failing successors of cancelled moves, each with the node to which it goes back.
    pub returning: BTreeMap<AllocId, NodeId>,
    /// For those of `succeeded` that are no longer needed.
    stops: Vec<StopOrder>,
    /// The instances that go on if this decision places their successors.
    starting_first: Vec<Arc<Allocation>>,
    /// The groups of `followers`. They start again where the volume is after its move.
    paused: BTreeSet<Text>,
}

/// What the order depends on.
pub struct Moves<'a> {
    pub view: &'a dyn StateView,
    pub job: &'a Job,
    pub allocations: &'a [Arc<Allocation>],
    /// The instances that cannot stay on their nodes, although nobody has marked them.
    pub displaced: &'a BTreeSet<AllocId>,
    /// The newest version has a deployment that has not succeeded.
    pub is_being_deployed: bool,
    pub now: Timestamp,
}

impl Moves<'_> {
    pub fn order(&self) -> MoveOrder {
        let mut order = MoveOrder::default();
        if self.job.job_type != JobType::Service {
            return order;
        }
        let moving_data = self.groups_with_moving_data();
        self.pause_dependents(&moving_data, &mut order);
        if moving_data.is_empty() && !self.allocations.iter().any(|instance| self.has_to_move(instance)) {
            return order;
        }
        let judge = Judge::new(self.view, self.job, self.now);
        let needed = self.needed_by_dependents(&order.followers);
        let newest = self.newest_by_name();
        for old in self.allocations.iter().filter(|instance| !instance.is_terminal()) {
            let Some(group) = self.job.group(&old.group) else { continue };
            let moves_with_data = moving_data.contains(&old.group) || order.followers.contains(&old.id);
            if !moves_with_data && !self.has_to_move(old) {
                continue;
            }
            let health = judge.health_after_move(old, group);
            let may_stay = health.works() && self.has_time(old);
            let is_planned = moves_with_data || self.is_drained_or_rebalanced(old);
            if old.is_canary() || !moves_without_gap(self.job, group) {
                // The last report may be older than the instance's start, so only a silent node ends this wait.
                let is_reachable = health.verdict != Verdict::Failed(Failure::NodeUnreachable);
                if is_reachable && self.has_time(old) && is_planned && needed.contains(&old.id) {
                    order.keep(old.id, Stay::Dependents);
                }
            } else if let Some(successor) = newest.get(&(&old.group, old.index)).filter(|new| new.create_index > old.create_index) {
                order.succeeded.insert(old.id);
                let verdict = judge.health_after_move(successor, group).verdict;
                if may_stay && !is_planned && matches!(verdict, Verdict::Failed(_)) && self.can_take_back(old, successor) {
                    order.returning.insert(successor.id, old.node_id);
                }
                let is_unproved = matches!(verdict, Verdict::Starting | Verdict::Failed(_));
                let is_needed = is_unproved || needed.contains(&old.id);
                if may_stay && is_needed && !awaits_predecessor(successor) {
                    order.keep(old.id, if is_unproved { Stay::Successor(successor.id) } else { Stay::Dependents });
                } else {
                    order.stops.extend(retire_because(self.view, old, StopReason::Migrating));
                }
            } else if may_stay && is_planned {
                order.starting_first.push(Arc::clone(old));
            }
        }
        order
    }

    /// With `same_node`, replicas follow the first instance of their job before the drain has marked them. One that has a successor
    /// keeps the order also after the drain was cancelled.
    fn has_to_move(&self, instance: &Allocation) -> bool {
        let starts_first = || self.job.group(&instance.group).is_some_and(|group| moves_without_gap(self.job, group));
        let is_planned = || self.is_drained_or_rebalanced(instance) || (starts_first() && self.has_successor(instance));
        let follows_job = self.displaced.contains(&instance.id) && is_planned();
        !instance.is_terminal() && (instance.desired_transition.migrate || follows_job)
    }

    fn has_successor(&self, instance: &Allocation) -> bool {
        let mut namesakes = self.allocations.iter().filter(|other| other.index == instance.index && other.group == instance.group);
        namesakes.any(|other| other.create_index > instance.create_index && other.is_current() && !other.is_canary())
    }

    /// A user's `alloc stop` marks an instance in the same way, and must not wait.
    fn is_drained_or_rebalanced(&self, instance: &Allocation) -> bool {
        self.view.node(instance.node_id).is_some_and(|node| node.drain.is_some()) || self.view.planned_node(instance.id).is_some()
    }

    /// A successor goes back only once, because it is then on the old node. A newer version, a lost node or a user's stop replaces it in
    /// the usual way. With `same_node`, it stays with its job.
    fn can_take_back(&self, old: &Allocation, successor: &Allocation) -> bool {
        let is_open = self.view.node(old.node_id).is_some_and(|node| node.is_placeable());
        let is_reachable = self.view.node(successor.node_id).is_some_and(|node| !node.is_unreachable());
        let is_current = successor.job == self.job.reference() && !successor.is_terminal();
        let is_marked = successor.desired_transition.migrate || successor.desired_transition.reschedule;
        let is_free = !is_marked && !self.job.keeps_on_its_node(&successor.group);
        is_open && is_reachable && is_current && is_free && successor.node_id != old.node_id
    }

    fn has_time(&self, instance: &Allocation) -> bool {
        let deadline = self.view.node(instance.node_id).and_then(|node| node.drain.as_ref()?.force_at);
        !instance.desired_transition.reschedule && deadline.is_none_or(|deadline| deadline > self.now)
    }

    /// A successor is found by its name, because the link to it ends when it is replaced in turn.
    fn newest_by_name(&self) -> BTreeMap<(&Text, u32), &Arc<Allocation>> {
        let mut current: Vec<_> = self.allocations.iter().filter(|instance| instance.is_current() && !instance.is_canary()).collect();
        current.sort_by_key(|instance| instance.create_index);
        current.into_iter().map(|instance| ((&instance.group, instance.index), instance)).collect()
    }

    fn has_local_dependencies(&self) -> bool {
        self.job.same_node && self.job.groups.iter().any(|group| !group.depends_on.is_empty())
    }

    fn groups_with_moving_data(&self) -> BTreeSet<Text> {
        if !self.has_local_dependencies() {
            return BTreeSet::new();
        }
        let has_moving_data = |group: &&TaskGroup| {
            let mut volumes = group.volumes.values().flat_map(|request| self.view.volumes_for(&self.job.key.namespace, request));
            volumes.any(|volume| is_held_for_planned_move(&volume) && self.has_instance_at(group, &volume))
        };
        groups_on_its_node(self.job).filter(|group| !group.run_once).filter(has_moving_data).map(|group| group.name.clone()).collect()
    }

    /// Other nodes may have volumes of the same name.
    fn has_instance_at(&self, group: &TaskGroup, volume: &Volume) -> bool {
        let own = self.allocations.iter().filter(|instance| instance.group == group.name);
        own.max_by_key(|instance| instance.create_index).is_none_or(|newest| newest.node_id == volume.node)
    }

    /// Only a direct successor keeps a version that is not settled. So such an instance runs until the volume has arrived.
    fn pause_dependents(&self, moving_data: &BTreeSet<Text>, order: &mut MoveOrder) {
        if moving_data.is_empty() || self.is_being_deployed {
            return;
        }
        let newest = self.job.reference();
        for group in groups_on_its_node(self.job).filter(|group| !group.run_once && !moving_data.contains(&group.name)) {
            let needs = self.job.needed_by(&group.name, |_| None);
            let needs_data = needs.iter().any(|needed| needed.job.is_some() && moving_data.contains(&needed.block.group));
            let live = || self.allocations.iter().filter(|instance| instance.group == group.name && !instance.is_terminal());
            if needs_data && live().all(|instance| instance.job == newest) {
                order.paused.insert(group.name.clone());
                order.followers.extend(live().map(|instance| instance.id));
            }
        }
    }

    /// The leaving instances whose turn has not come, because others that leave the same node need them.
    fn needed_by_dependents(&self, followers: &BTreeSet<AllocId>) -> BTreeSet<AllocId> {
        let mut needed = BTreeSet::new();
        if !self.has_local_dependencies() {
            return needed;
        }
        let mut by_node: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for instance in self.allocations.iter().filter(|instance| instance.occupies() && self.job.keeps_on_its_node(&instance.group)) {
            let is_displaced = self.displaced.contains(&instance.id) || followers.contains(&instance.id);
            if is_displaced || instance.desired_transition.migrate || instance.is_server_terminal() {
                let key = (self.job.key.clone(), instance.group.clone());
                let needs = self.job.needed_by(&instance.group, |_| None).into_iter().map(|needed| needed.key).collect();
                by_node.entry(instance.node_id).or_default().insert(instance.id, Leaving { key, needs, rank: () });
            }
        }
        for leaving in by_node.values() {
            let due = due_to_stop(leaving);
            needed.extend(leaving.keys().filter(|id| !due.contains(id)).copied());
        }
        needed
    }
}

impl MoveOrder {
    fn keep(&mut self, instance: AllocId, reason: Stay) {
        self.staying.insert(instance);
        self.reasons.insert(instance, reason);
    }

    /// Lets all instances that lack a successor get one now.
    pub fn without_waits(self) -> Self {
        Self { succeeded: self.succeeded, ..Self::default() }
    }

    /// Keeps the dependents of a moving volume from starting again on its old node.
    pub fn postpone_starts(&self, group: &TaskGroup, changes: &mut GroupChanges) {
        if self.paused.contains(&group.name) {
            changes.places.retain(|place| place.predecessor_action == PredecessorAction::StopToFreeCapacity);
        }
    }

    /// Places the replacements of `returning` beside the old instances. On any other node, the same could happen again and again.
    pub fn send_back(&self, changes: &mut GroupChanges) {
        if self.returning.is_empty() {
            return;
        }
        for place in &mut changes.places {
            if let Some(node) = place.previous.as_ref().and_then(|successor| self.returning.get(&successor.id)) {
                place.only_on = Some(*node);
            }
        }
    }

    /// Completes a decision after its placements. An instance stops first after all if nodes or quota have no room for both, because its
    /// drain would never end.
    pub fn conclude(&self, job: &Job, quota: &mut Budget<'_>, decision: &mut Decision) {
        decision.stops.extend_from_slice(&self.stops);
        decision.continues_moves = !self.staying.is_empty();
        // A successor stays if the old node has no room, because the old instance only goes on while it has one.
        for successor in self.returning.keys() {
            let mut runs = decision.placements.iter().flat_map(|placement| &placement.runs);
            if !runs.any(|run| run.previous == Some(*successor)) {
                decision.stops.retain(|stop| stop.alloc != *successor);
            }
        }
        for old in &self.starting_first {
            let Some(group) = job.group(&old.group) else { continue };
            let mut runs = decision.placements.iter().flat_map(|placement| &placement.runs);
            let has_successor = runs.any(|run| run.previous == Some(old.id) && run.first_index == old.index);
            let cost = quota.cost(job, group, old.requested, None);
            if has_successor && quota.room(&cost) > 0 {
                quota.charge(&cost, 1);
                decision.stops.retain(|stop| stop.alloc != old.id);
                decision.continues_moves = true;
            }
        }
    }
}

/// The instances of a job that are marked for a move or have lost their volume, and that the order keeps running now.
pub fn staying_instances(view: &dyn StateView, job: &Job, now: Timestamp) -> BTreeMap<AllocId, Stay> {
    let (_, allocations) = steps::to_reconcile(view, job);
    let displaced = volumes::displaced(view, &allocations);
    let is_being_deployed = deployment::current_state(view, job, &allocations, None, now).current.is_some();
    Moves { view, job, allocations: &allocations, displaced: &displaced, is_being_deployed, now }.order().reasons
}

/// Whether a move starts the successor first. An instance with `same_node` would be left without the other groups, unless all do so.
pub fn moves_without_gap(job: &Job, group: &TaskGroup) -> bool {
    let may_overlap = |group: &TaskGroup| {
        let has_data = !group.volumes.is_empty() || group.ephemeral_disk.sticky || group.ephemeral_disk.migrate;
        job.starts_first(group) && !has_data && group.disconnect.stop_on_client_after.is_none()
    };
    let mut companions = groups_on_its_node(job).filter(|other| !other.run_once);
    may_overlap(group) && (!job.keeps_on_its_node(&group.name) || companions.all(may_overlap))
}

/// A machine that shuts down keeps the order by itself, and does not report the end of its tasks.
fn is_held_for_planned_move(volume: &Volume) -> bool {
    let is_switching = volume.takeover().is_some_and(|takeover| takeover.kind == TakeoverKind::Planned)
        && volume.active_switch().is_some_and(|switch| !matches!(switch.cause, SwitchCause::Shutdown | SwitchCause::Forced))
        && volume.standby.as_ref().is_some_and(|standby| standby.shut_down_at.is_none());
    volume.is_held && volume.conflict.is_none() && (is_switching || volume.operation == Some(VolumeOperation::Move))
}

/// Only the new node knows whether the image has a `VOLUME`, whose data it gets after the end of the old instance.
fn awaits_predecessor(successor: &Allocation) -> bool {
    let mut events = successor.task_states.values().flat_map(|task| task.events.iter());
    events.any(|event| EventCause::of(event) == Some(EventCause::AwaitsPredecessor))
}
