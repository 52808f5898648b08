//! Finds the few best nodes for a small request without looking at every node.
//!
//! When `count` equal instances are placed one after the other, and each changes only the score of its own node, all of them go to the
//! `count` nodes that were best at the start. So a group with few instances needs no more candidates than that.

use super::devices::DeviceDemand;
use super::index::{Best, NodeSummary};
use super::{Fleet, NodeOrd};
use pannier_model::ResourceRequest;

impl Fleet {
    /// The `count` best nodes for an instance by the packing score alone, ascending by ordinal. Considers only classes that `allowed`
    /// accepts, and ignores ports. `requested` must not contain whole cores, whose compute depends on the node.
    pub fn shortlist(
        &mut self,
        requested: ResourceRequest,
        devices: &DeviceDemand,
        count: usize,
        allowed: &dyn Fn(u32) -> bool,
    ) -> Vec<NodeOrd> {
        let mut nodes: Vec<NodeOrd> = self.best_for(requested, devices, count, allowed).into_iter().map(|(_, ord)| ord).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Like [`Self::shortlist`], but best first and with the scores.
    pub fn best_for(
        &mut self,
        requested: ResourceRequest,
        devices: &DeviceDemand,
        count: usize,
        allowed: &dyn Fn(u32) -> bool,
    ) -> Vec<(i64, NodeOrd)> {
        debug_assert!(requested.cores == 0, "compute of cores depends on the node");
        self.refresh_typical();
        let mut found = if devices.is_empty() {
            let mut index = self.take_index();
            index.refresh(|ord| self.summary(ord));
            let found = index.best(requested, count, allowed);
            self.put_index(index);
            found
        } else {
            Best::new(count)
        };
        if !self.with_devices().is_empty() {
            let mut columns = self.take_columns();
            columns.best(self, requested, devices, allowed, &mut found);
            self.put_columns(columns);
        }
        found.into_ranked()
    }

    /// The index entry of a node; `None` for nodes with devices, which are not in the index.
    fn summary(&self, ord: NodeOrd) -> Option<NodeSummary> {
        if !self.is_placeable(ord) || self.has_devices(ord) {
            return None;
        }
        let (inverse_cpu, inverse_memory) = self.inverse_capacity(ord);
        let free = self.free(ord);
        let class = self.class(ord);
        Some(NodeSummary { class, free_cpu: free.0, free_memory: free.1, free_disk: free.2, inverse_cpu, inverse_memory })
    }
}
