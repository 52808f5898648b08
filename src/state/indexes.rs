//! Indexes by job and by node, and sums over rows. They are updated together with the rows, and no snapshot contains them.

use std::sync::Arc;

use super::State;
use super::allocation_ids::AllocationIds;
use pannier_model::allocation::Common;
use pannier_model::fit::Usage;
use pannier_model::{Allocation, NodeId};

impl State {
    /// Lets a row from a snapshot share the texts that rows on a running server share.
    pub(super) fn share_texts(&mut self, row: &mut Allocation) {
        if let Some(node) = self.nodes.get(&row.node_id).filter(|node| node.name == row.node_name) {
            row.node_name = node.name.clone();
        }
        self.texts.share_in_place(&mut row.desired_description);
        self.texts.share_in_place(&mut row.client_description);
        row.task_states = self.texts.share_states(&row.task_states);
        self.share_endpoints(row);
    }

    /// Lets service instances share their texts: instances of one service have the same name, and many have the same address and tags.
    pub(super) fn share_endpoints(&mut self, row: &mut Allocation) {
        if row.endpoints.services.is_empty() {
            return;
        }
        let namespace = row.job.key.namespace.clone();
        for instance in &mut row.endpoints.services {
            let first = self.service_instances(&instance.name, Some(&namespace)).next();
            if let Some(first) = first.filter(|first| first.instance.name == instance.name) {
                instance.name = first.instance.name.clone();
            }
            for text in [&mut instance.task, &mut instance.port_label, &mut instance.address] {
                *text = self.texts.share(text);
            }
            instance.tags = instance.tags.iter().map(|tag| self.texts.share(tag)).collect();
        }
        row.endpoints.services.shrink_to_fit();
    }

    /// Like [`Self::share_texts`], for the part that rows have in common.
    pub(super) fn share_names(&self, common: &mut Common) {
        if let Some(job) = self.specifications.get(&(common.job.key.clone(), common.job.modify_index)) {
            common.job.key = job.key.clone();
            if let Some(group) = job.group(&common.group) {
                common.group = group.name.clone();
            }
        }
    }

    /// To be called when an allocation was inserted, replaced or removed. Its id, job name, node and resources never change.
    pub(super) fn index_allocation(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        let Some(row) = after.or(before) else { return };
        let entry = |row: &Allocation| (row.alloc_modify_index, row.id);
        if before.map(entry) != after.map(entry) {
            let on_node = self.allocations_by_node.entry(row.node_id).or_default();
            if let Some(before) = before {
                on_node.remove(&entry(before));
            }
            if let Some(after) = after {
                on_node.insert(entry(after));
            }
            if on_node.is_empty() {
                self.allocations_by_node.remove(&row.node_id);
            }
        }
        // Most calls are for a row that stays. They must not copy the path to its job in the persistent map.
        if before.is_some() != after.is_some() {
            self.index_by_job(row, after.is_some());
        }
        self.creation_order.index_allocation(before, after);
        self.count_usage(before, after);
        self.count_for_namespace(before, after);
        self.index_services(before, after);
    }

    fn index_by_job(&mut self, row: &Allocation, comes: bool) {
        match self.allocations_by_job.get_mut(&row.job.key) {
            Some(of_job) if comes => of_job.insert(row.id),
            None if comes => _ = self.allocations_by_job.insert(row.job.key.clone(), AllocationIds::One(row.id)),
            Some(of_job) => {
                let was_last = of_job.remove(row.id);
                if was_last {
                    self.allocations_by_job.remove(&row.job.key);
                }
            }
            None => {}
        }
    }

    fn count_usage(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        let before = before.filter(|row| row.holds_capacity());
        let after = after.filter(|row| row.holds_capacity());
        let (row, comes) = match (before, after) {
            (None, Some(row)) => (row, true),
            (Some(row), None) => (row, false),
            _ => return,
        };
        let Some(node) = self.nodes.get(&row.node_id) else { return };
        let usage = Arc::make_mut(self.usage.entry(node.id).or_default());
        if comes { usage.add(node, row) } else { usage.remove(node, row) }
    }

    /// To be called when a node was added or removed, or its resources or volumes have changed.
    pub(super) fn recount_usage(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get(&id) else {
            self.usage.remove(&id);
            return;
        };
        let mut usage = Usage::default();
        usage.requested.disk = self.disk_of_volumes(id);
        self.allocations_on_node(id).filter(|row| row.holds_capacity()).for_each(|row| usage.add(node, row));
        self.usage.insert(id, Arc::new(usage));
    }
}
