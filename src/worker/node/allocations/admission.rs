//! Decides which allocations must wait: an allocation starts only when it fits beside everything that still runs on this node.
//!
//! The servers give the resources of an evicted allocation to its successor at once, and they replace the allocations of a node that lost
//! contact. The old allocations may still run here for a while. So the node applies the servers' fit function to what really runs here. It
//! waits only for allocations that are ending: if there are none, it follows the servers' placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::alloc_runner::AllocView;
use pannier_model::fit::Usage;
use pannier_model::{AllocId, Allocation, Node, ResourceRequest};
use pannier_rpc::AssignmentBatch;

/// The allocations that take up resources on the node.
#[derive(Clone, Debug, Default)]
pub struct Occupants {
    staying: BTreeMap<AllocId, Arc<Allocation>>,
    leaving: BTreeMap<AllocId, Arc<Allocation>>,
}

impl Occupants {
    /// Built from the running allocations and the servers' latest assignments. `ending`: allocations that were told to end earlier; their
    /// views may not show it yet.
    pub fn new<'a>(views: impl Iterator<Item = (AllocId, &'a AllocView)>, batch: &AssignmentBatch, ending: &BTreeSet<AllocId>) -> Self {
        let assigned_now: BTreeMap<AllocId, &Arc<Allocation>> =
            batch.assignments.iter().map(|assignment| (assignment.allocation.id, &assignment.allocation)).collect();
        let mut occupants = Self::default();
        for (id, view) in views.filter(|(_, view)| !view.over) {
            let newest = assigned_now.get(&id).copied();
            let forgotten = batch.complete && newest.is_none();
            let allocation = newest.unwrap_or(&view.assignment.allocation);
            let side =
                if forgotten || allocation.is_terminal() || ending.contains(&id) { &mut occupants.leaving } else { &mut occupants.staying };
            side.insert(id, Arc::clone(&view.assignment.allocation));
        }
        occupants
    }

    /// The ending allocations that `allocation` has to wait for.
    pub fn in_the_way_of(&self, node: &Node, allocation: &Allocation) -> Vec<AllocId> {
        if self.leaving.is_empty() {
            return Vec::new();
        }
        let others = || self.leaving.iter().chain(&self.staying).filter(|(id, _)| **id != allocation.id);
        let mut usage = Usage::default();
        others().for_each(|(_, other)| usage.add(node, other));
        if usage.try_add(node, allocation).is_ok() {
            return Vec::new();
        }
        self.leaving.keys().filter(|id| **id != allocation.id).copied().collect()
    }

    pub fn leaving(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.leaving.values()
    }

    /// Removes an allocation that has ended.
    pub fn ended(&mut self, id: AllocId) {
        self.leaving.remove(&id);
    }

    /// From now on `allocation` counts among those that stay.
    pub fn add(&mut self, allocation: &Arc<Allocation>) {
        self.staying.insert(allocation.id, Arc::clone(allocation));
    }
}

/// Whether `allocation` needs a port, a core or a device that the `others` hold.
pub fn collides<'a>(node: &Node, allocation: &Allocation, others: impl IntoIterator<Item = &'a Arc<Allocation>>) -> bool {
    let mut usage = Usage::default();
    others.into_iter().for_each(|other| usage.add(node, other));
    usage.requested = ResourceRequest::default();
    let fits_alone = Usage::default().try_add(node, allocation).is_ok();
    fits_alone && usage.try_add(node, allocation).is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use pannier_model::{AllocDesiredStatus, AssignedPort, MebiBytes};
    use pannier_rpc::Assignment;

    fn holding(name: &str, memory: u64, desired: AllocDesiredStatus) -> Assignment {
        let mut assignment = testing::assignment(name);
        let allocation = Arc::make_mut(&mut assignment.allocation);
        allocation.requested = ResourceRequest { memory: MebiBytes(memory), ..ResourceRequest::default() };
        allocation.desired_status = desired;
        assignment
    }

    fn view(assignment: &Assignment, over: bool) -> AllocView {
        let client_status = assignment.allocation.client_status;
        AllocView {
            assignment: assignment.clone(),
            client_status,
            task_states: BTreeMap::new(),
            run_dirs: Vec::new(),
            usage_sources: Default::default(),
            passes_checks: false,
            over,
        }
    }

    #[test]
    fn only_what_leaves_is_waited_for_and_only_as_long_as_it_is_in_the_way() {
        let mut node = testing::node();
        node.resources.memory = MebiBytes(1000);
        let old = holding("old", 800, AllocDesiredStatus::Run);
        let evicted = holding("old", 800, AllocDesiredStatus::Evict);
        let evicted = Assignment { allocation: Arc::new(Allocation { id: old.allocation.id, ..(*evicted.allocation).clone() }), ..evicted };
        let new = holding("new", 500, AllocDesiredStatus::Run);
        let small = holding("small", 100, AllocDesiredStatus::Run);
        let id = old.allocation.id;
        let batch = |assignments: &[&Assignment], complete| AssignmentBatch {
            index: 1,
            complete,
            assignments: assignments.iter().map(|assignment| (*assignment).clone()).collect(),
            volumes: None,
            cluster_network: false,
            downloads: None,
            site: None,
        };
        let waits = |view: &AllocView, batch: &AssignmentBatch, wanted: &Assignment| {
            Occupants::new(std::iter::once((id, view)), batch, &BTreeSet::new()).in_the_way_of(&node, &wanted.allocation)
        };
        for (name, over, assigned_now, wanted, expected) in [
            ("evicted and still running", false, batch(&[&evicted, &new], false), &new, vec![id]),
            ("small enough to fit beside it", false, batch(&[&evicted, &small], false), &small, vec![]),
            ("it has ended", true, batch(&[&evicted, &new], false), &new, vec![]),
            ("the servers do not know it any more", false, batch(&[&new], true), &new, vec![id]),
            ("it stays: the servers' word stands", false, batch(&[&old, &new], true), &new, vec![]),
        ] {
            assert_eq!(waits(&view(&old, over), &assigned_now, wanted), expected, "{name}");
        }
        let told_before = Occupants::new(std::iter::once((id, &view(&old, false))), &batch(&[&new], false), &[id].into());
        assert_eq!(told_before.in_the_way_of(&node, &new.allocation), [id], "its runner does not know yet");
        let mut occupants = Occupants::new(std::iter::once((id, &view(&old, false))), &batch(&[&evicted], false), &BTreeSet::new());
        occupants.add(&new.allocation);
        assert_eq!(occupants.in_the_way_of(&node, &new.allocation), [id], "it is not in its own way");
        occupants.ended(id);
        assert!(occupants.in_the_way_of(&node, &new.allocation).is_empty());
    }

    #[test]
    fn allocations_collide_at_a_port_but_not_for_lack_of_memory() {
        let mut node = testing::node();
        node.resources.memory = MebiBytes(1000);
        node.resources.reserved_ports = vec![22];
        let listening = |value| {
            let mut allocation = holding("till", 800, AllocDesiredStatus::Run).allocation;
            let port = AssignedPort { label: "http".into(), value, to: 0, host_ip: "127.0.0.1".into(), shared: false };
            Arc::make_mut(&mut allocation).ports = vec![port].into();
            allocation
        };
        assert!(collides(&node, &listening(80), [&listening(80)]));
        assert!(!collides(&node, &listening(80), [&listening(81)]));
        assert!(!collides(&node, &listening(22), [&listening(81)]), "the other allocation is not the cause");
    }
}
