//! Selects volumes. A principal sees those of the namespaces in which it has `HostVolumeRead`.

use std::sync::Arc;

use super::VisibleState;
use crate::convert::allocation::{self, StubFields};
use crate::types::allocation::AllocationListStub;
use crate::types::volume::HostVolume;
use pannier_auth::{Capability, Resource};
use pannier_model::NodeId;
use pannier_model::volume::{Volume, VolumeClaim};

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
        let jobs = self.state.jobs_of_volume(volume).into_iter().filter(|job| self.allows(Capability::ListJobs, Resource::Job(&job.key)));
        shown.jobs = jobs.map(|job| job.key.id.to_string()).collect();
        shown
    }

    pub fn volume_users(&self, volume: &Volume) -> Vec<AllocationListStub> {
        let users = self.state.volume_users(volume).into_iter().filter(|row| self.listed_allocation(row.id).is_some());
        users.map(|row| allocation::stub_in(&self.state, row, StubFields { resources: false, task_states: false })).collect()
    }
}
