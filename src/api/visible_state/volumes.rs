//! Selects volumes. A principal sees those of the namespaces in which it has `HostVolumeRead`.

use std::sync::Arc;

use super::VisibleState;
use crate::convert::allocation::{self, StubFields};
use crate::types::allocation::AllocationListStub;
use crate::types::volume::HostVolume;
use pannier_auth::{Capability, Resource};
use pannier_model::volume::{Volume, VolumeClaim};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, NodeStatus};

impl VisibleState {
    fn reads_volumes_of(&self, namespace: &str) -> bool {
        self.allows(Capability::HostVolumeRead, Resource::Namespace(namespace))
    }

    /// By id, deleted ones included.
    pub fn volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.state.volumes().filter(|volume| self.reads_volumes_of(&volume.namespace))
    }

    /// Without deleted ones.
    pub fn volumes_of_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.state.volumes_of_node(node).filter(|volume| !volume.is_deleted() && self.reads_volumes_of(&volume.namespace))
    }

    pub fn volume_claims(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> {
        self.state.objects::<VolumeClaim>().filter(|claim| self.reads_volumes_of(&claim.job.namespace))
    }

    /// A volume with its node and its jobs, but without its usage and its allocations.
    pub fn describe_volume(&self, volume: &Volume) -> HostVolume {
        let mut shown = HostVolume::from(volume);
        if let Some(node) = self.state.node(volume.node) {
            (shown.node_name, shown.node_pool) = (node.name.to_string(), node.pool.to_string());
        }
        if let Some((state, problem)) = self.volume_obstacle(volume) {
            (shown.state, shown.problem) = (state.to_owned(), problem);
        }
        let jobs = self.state.jobs_of_volume(volume).into_iter().filter(|job| self.allows(Capability::ListJobs, Resource::Job(&job.key)));
        shown.jobs = jobs.map(|job| job.key.id.to_string()).collect();
        shown
    }

    /// The state and the reason, if no task can use the volume whatever its node has reported.
    fn volume_obstacle(&self, volume: &Volume) -> Option<(&'static str, String)> {
        if volume.is_deleted() {
            return None;
        }
        if let Some(row) = self.state.object::<Backups>(&BackupSubject::Volume(volume.id)).filter(|row| row.awaits_restore) {
            if row.run.is_some() {
                return Some(("pending", "its restore is in progress".to_owned()));
            }
            let error = row.last_run.as_ref().and_then(|run| run.error.as_deref()).unwrap_or("it did not end");
            return Some(("unavailable", format!("its restore has failed: {error}; repeat `pannier volume restore`")));
        }
        let node = self.state.node(volume.node).filter(|node| matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected))?;
        Some(("unavailable", format!("its node is {}", node.status.name())))
    }

    pub fn volume_users(&self, volume: &Volume) -> Vec<AllocationListStub> {
        let users = self.state.volume_users(volume).into_iter().filter(|row| self.listed_allocation(row.id).is_some());
        users.map(|row| allocation::stub_in(&self.state, row, StubFields { resources: false, task_states: false })).collect()
    }
}
