//! The table of the downloads that precede the stops of an update.

use std::sync::Arc;

use super::{Listed as _, Object};
use crate::State;
use pannier_model::download::{Download, DownloadKey, DownloadStatus};
use pannier_model::{AllocClientStatus, Allocation, DeploymentId, NodeId};

impl Object for Download {
    type Key = DownloadKey;

    const NOUN: &str = "download";
    const SINCE: u32 = 10;

    fn key(&self) -> DownloadKey {
        self.key.clone()
    }

    #[cfg(test)]
    fn sample() -> Self {
        let key = DownloadKey { node: NodeId(2), deployment: DeploymentId(3), group: "web".into() };
        Self { status: DownloadStatus::Failed("no such tag".into()), ..Self::pending(key, pannier_model::AllocId(4)) }
    }
}

impl State {
    pub fn downloads_on_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Download>> {
        let first = DownloadKey { node, deployment: DeploymentId(0), group: "".into() };
        Download::rows(&self.objects)
            .range(first..)
            .take_while(move |(key, _)| key.node == node)
            .filter_map(|(_, row)| Download::from_any(row))
    }

    pub fn downloads_of(&self, deployment: DeploymentId) -> impl Iterator<Item = &Arc<Download>> {
        self.objects::<Download>().filter(move |row| row.key.deployment == deployment)
    }

    /// What is known of the allocation that a pending download is for. It is not stored.
    pub fn coming_allocation(&self, download: &Download) -> Option<Arc<Allocation>> {
        let mut row = Allocation::clone(self.allocation(download.stand_in).filter(|_| download.status == DownloadStatus::Pending)?);
        row.job = self.deployment(download.key.deployment)?.job.clone();
        row.group = download.key.group.clone();
        row.inputs = None;
        (row.ports, row.cores, row.devices) = Default::default();
        Some(Arc::new(Allocation { node_id: download.key.node, client_status: AllocClientStatus::Pending, ..row }))
    }

    /// The allocations whose secrets and images a node may get: those that have not ended, and those that it downloads for.
    pub fn workloads_on_node(&self, node: NodeId) -> impl Iterator<Item = Arc<Allocation>> {
        let coming = self.downloads_on_node(node).filter_map(|download| self.coming_allocation(download));
        self.allocations_on_node(node).filter(|row| !row.is_client_terminal()).cloned().chain(coming)
    }
}
