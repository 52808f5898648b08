//! Indexes by job and by node, and sums over rows. They are updated together with the rows, and no snapshot contains them.

pub(crate) mod deployments;
pub(crate) mod failed_allocations;
pub(crate) mod job_features;
pub(crate) mod namespace_usage;
pub(crate) mod start_failures;

use std::sync::Arc;

use crate::State;
use crate::memory::allocation_ids::AllocationIds;
use pannier_model::allocation::Common;
use pannier_model::fit::Usage;
use pannier_model::{AllocId, Allocation, Job, NodeId};

impl State {
    /// Lets a row from a snapshot share the texts that rows on a running server share.
    pub(super) fn share_texts(&mut self, row: &mut Allocation) {
        if let Some(node) = self.nodes.get(&row.node_id).filter(|node| node.name == row.node_name) {
            row.node_name = node.name.clone();
        }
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

    /// To be called when a job was inserted, replaced or removed.
    pub(super) fn index_job(&mut self, before: Option<&Job>, after: Option<&Job>) {
        self.job_sample.index(before, after);
        self.jobs_by_feature.index(before, after);
        self.count_child(before, after);
    }

    /// To be called when allocations were added. Each job and each node is looked up once for all of them.
    pub(super) fn index_new_allocations(&mut self, rows: &[Arc<Allocation>]) {
        for of_job in rows.chunk_by(|one, other| Arc::ptr_eq(&one.common, &other.common)) {
            let ids = self.allocations_by_job.entry(of_job[0].job.key.clone()).or_insert(AllocationIds::One(of_job[0].id));
            of_job.iter().for_each(|row| ids.insert(row.id));
        }
        let mut by_node: Vec<(NodeId, usize)> = rows.iter().map(|row| row.node_id).zip(0..).collect();
        by_node.sort_unstable();
        for positions in by_node.chunk_by(|one, other| one.0 == other.0) {
            let (id, on_node) = (positions[0].0, || positions.iter().map(|(_, position)| &rows[*position]));
            self.allocations_by_node.entry(id).or_default().extend(on_node().map(|row| node_entry(row)));
            if let Some(node) = self.nodes.get(&id) {
                let usage = Arc::make_mut(self.usage.entry(id).or_default());
                on_node().filter(|row| row.holds_capacity()).for_each(|row| usage.add(node, row));
            }
        }
        self.creation_order.index_new_allocations(rows);
        for row in rows {
            self.failed_allocations.index(None, Some(row));
            self.count_for_namespace(None, Some(row));
            self.index_services(None, Some(row));
        }
    }

    /// To be called when an allocation was replaced or removed. Its id, job name, node and resources never change.
    pub(super) fn index_allocation(&mut self, before: &Allocation, after: Option<&Allocation>) {
        if Some(node_entry(before)) != after.map(node_entry) {
            let on_node = self.allocations_by_node.entry(before.node_id).or_default();
            on_node.remove(node_entry(before));
            on_node.extend(after.map(node_entry));
            if on_node.is_empty() {
                self.allocations_by_node.remove(&before.node_id);
            }
        }
        // Most calls are for a row that stays. They must not copy the path to its job in the persistent map.
        if after.is_none() {
            let was_last = self.allocations_by_job.get_mut(&before.job.key).is_some_and(|of_job| of_job.remove(before.id));
            if was_last {
                self.allocations_by_job.remove(&before.job.key);
            }
        }
        self.creation_order.index_allocation(before, after);
        self.failed_allocations.index(Some(before), after);
        self.count_usage(Some(before), after);
        if let Some(after) = after {
            self.count_start(before, after);
        }
        self.count_for_namespace(Some(before), after);
        self.index_services(Some(before), after);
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

/// The entry of an allocation in the index of its node.
fn node_entry(row: &Allocation) -> (u64, AllocId) {
    (row.alloc_modify_index, row.id)
}
