//! The table of the downloads that precede the stops of an update or a move.

use std::sync::Arc;

use super::{Listed as _, Object};
use crate::State;
use pannier_model::download::{Download, DownloadKey, Purpose};
use pannier_model::{AllocClientStatus, Allocation, DeploymentId, NodeId, Text};

impl Object for Download {
    type Key = DownloadKey;

    const NOUN: &str = "download";
    const SINCE: u32 = 10;

    fn key(&self) -> DownloadKey {
        self.key.clone()
    }

    fn reindex(state: &mut State, key: &DownloadKey, is_stored: bool) {
        let entry = (key.purpose, key.node, key.group.clone());
        if is_stored {
            state.downloads_by_purpose.insert(entry);
        } else {
            state.downloads_by_purpose.remove(&entry);
        }
    }

    #[cfg(test)]
    fn sample() -> Self {
        let key = DownloadKey { node: NodeId(2), purpose: Purpose::Update(DeploymentId(3)), group: "web".into() };
        Self {
            status: pannier_model::download::DownloadStatus::Failed("no such tag".into()),
            ..Self::pending(key, pannier_model::AllocId(4))
        }
    }
}

impl State {
    pub fn downloads_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Download>> {
        let first = DownloadKey { node, purpose: Purpose::Update(DeploymentId(0)), group: "".into() };
        Download::rows(&self.objects)
            .range(first..)
            .take_while(move |(key, _)| key.node == node)
            .filter_map(|(_, row)| Download::from_any(row))
    }

    pub fn downloads_for(&self, purpose: Purpose) -> impl Iterator<Item = &Arc<Download>> {
        let entries = self.downloads_by_purpose.range((purpose, NodeId(0), Text::from(""))..).take_while(move |entry| entry.0 == purpose);
        entries.filter_map(move |(_, node, group)| self.object::<Download>(&DownloadKey { node: *node, purpose, group: group.clone() }))
    }

    /// What is known of the allocation that an open download is for. It is not stored.
    pub fn coming_allocation(&self, download: &Download) -> Option<Arc<Allocation>> {
        let mut row = Allocation::clone(self.allocation(download.stand_in).filter(|_| download.is_open())?);
        if let Some(id) = download.key.deployment() {
            row.job = self.deployment(id)?.job.clone();
            (row.inputs, row.digests) = Default::default();
        } else {
            row.digests = row.endpoints.digests.clone();
        }
        row.group = download.key.group.clone();
        (row.ports, row.cores, row.devices) = Default::default();
        Some(Arc::new(Allocation { node_id: download.key.node, client_status: AllocClientStatus::Pending, ..row }))
    }

    /// The allocations whose secrets and images a node may get: those that have not ended, and those that it downloads for.
    pub fn workloads_on_node(&self, node: NodeId) -> impl Iterator<Item = Arc<Allocation>> {
        let coming = self.downloads_on_node(node).filter_map(|download| self.coming_allocation(download));
        self.allocations_on_node(node).filter(|row| !row.is_client_terminal()).cloned().chain(coming)
    }
}
