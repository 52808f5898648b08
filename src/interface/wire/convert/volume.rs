//! Volumes and their claims.

use super::strings;
use crate::types::volume::{HostVolume, HostVolumeCapability, HostVolumeClaim, HostVolumeConstraint};
use pannier_model::volume::{RECOVERABLE_FOR, Volume, VolumeClaim, VolumeOperation};

/// Without what other rows say about it; see `VisibleState::describe_volume`.
impl From<&Volume> for HostVolume {
    fn from(volume: &Volume) -> Self {
        let constraints = volume.constraints.iter().map(|constraint| HostVolumeConstraint {
            l_target: constraint.left.to_string(),
            r_target: constraint.right.to_string(),
            operand: constraint.operand.name().to_owned(),
        });
        let capabilities = volume.capabilities.iter().map(|capability| HostVolumeCapability {
            access_mode: capability.access_mode.name().to_owned(),
            attachment_mode: capability.attachment_mode.name().to_owned(),
        });
        let is_purging = volume.operation == Some(VolumeOperation::Purge);
        Self {
            id: volume.id.to_string(),
            name: volume.name.to_string(),
            namespace: volume.namespace.to_string(),
            plugin_id: volume.plugin.to_string(),
            node_pool: volume.node_pool.to_string(),
            node_id: volume.node.to_string(),
            constraints: constraints.collect(),
            requested_capacity_min_bytes: if volume.registered_path.is_some() { 0 } else { volume.capacity_min },
            requested_capacity_max_bytes: volume.capacity_max,
            capacity_bytes: volume.size(),
            requested_capabilities: capabilities.collect(),
            parameters: strings(&volume.parameters),
            host_path: volume.registered_path.as_ref().or(volume.path()).map(ToString::to_string).unwrap_or_default(),
            state: if volume.is_deleted() { "deleted" } else { volume.status.name() }.to_owned(),
            backup: volume.backup.as_deref().map(pannier_jobspec::json::backup::to_api),
            create_index: volume.create_index,
            create_time: volume.create_time.0,
            modify_index: volume.modify_index,
            modify_time: volume.modify_time.0,
            problem: volume.status.problem().map(ToString::to_string).unwrap_or_default(),
            operation: volume.operation.map(VolumeOperation::name).unwrap_or_default().to_owned(),
            per_node: volume.is_per_node(),
            recoverable_until: volume.deleted_at.filter(|_| !is_purging).map(|at| (at + RECOVERABLE_FOR).rfc3339()),
            ..Self::default()
        }
    }
}

impl From<&VolumeClaim> for HostVolumeClaim {
    fn from(claim: &VolumeClaim) -> Self {
        Self {
            id: claim.id.to_string(),
            namespace: claim.job.namespace.to_string(),
            job_id: claim.job.id.to_string(),
            task_group_name: claim.group.to_string(),
            alloc_id: claim.allocation.to_string(),
            volume_id: claim.volume.to_string(),
            volume_name: claim.volume_name.to_string(),
            create_index: claim.create_index,
            modify_index: claim.modify_index,
        }
    }
}
