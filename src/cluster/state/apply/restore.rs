//! Replaces the state with a staged snapshot.

use std::sync::Arc;

use sha2::Digest as _;

use crate::{Rejection, Reply, State, Table, snapshot};
use pannier_model::security::Digest;

impl State {
    /// Keeps what belongs to the running cluster and not to its contents: the security data, and the requests that were applied. Indexes
    /// continue from the larger of the two, so that nobody waits for a newer index forever.
    pub(super) fn restore(&mut self, index: u64, request: u128, restore: u128, digest: &Digest) -> Result<Reply, Rejection> {
        let log_index = index - self.index_offset;
        self.index = index;
        let bytes = self.staged_restore.take(restore)?;
        if sha2::Sha256::digest(&bytes).as_slice() != digest {
            return Err(Rejection::BadSnapshot("its pieces are not those that were sent".into()));
        }
        let mut restored = snapshot::decode(&bytes).map_err(|error| Rejection::BadSnapshot(error.to_string().into()))?;

        // A snapshot that is ahead comes from another cluster, and has none of this cluster's writes.
        let common_index = if restored.index < index { restored.index } else { 0 };
        restored.request_records = self.request_records.after_restore(common_index, restore);
        let index = index.max(restored.index + 1);
        restored.index = index;
        restored.index_offset = index - log_index;
        restored.table_indexes.0 = [index; Table::COUNT];
        let mut security = Arc::clone(&self.security);
        if restored.is_of_other_cluster(self) {
            Arc::make_mut(&mut security).recover_sites(&restored.security.sites);
        }
        restored.security = security;
        restored.objects = restored.objects.with_cluster_data_of(&self.objects);
        restored.volume_index.keep_copies_of(&self.volume_index);
        restored.requests = self.requests.clone();
        restored.requests_by_index = self.requests_by_index.clone();
        restored.staged_restore = Default::default();
        if restored.signing_keys.is_empty() {
            restored.signing_keys = self.signing_keys.clone();
        }
        // Every node gets all of its allocations again, and stops those that are no longer included.
        for node in restored.nodes.keys().chain(self.nodes.keys()).chain(self.collections.keys()) {
            restored.collections.insert(*node, index);
        }
        *self = restored;
        if request != 0 {
            self.remember(request, index);
        }
        Ok(Reply { index, dropped_placements: 0 })
    }
}
