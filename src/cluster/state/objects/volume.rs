//! The tables of volumes and of their claims.

use super::Object;
use crate::{Rejection, State};
use pannier_model::volume::VolumeClaim;
use pannier_model::volume_access::AddedCapacity;
use pannier_model::{ClaimId, MebiBytes, NodeStatus, Volume, VolumeId};

impl Object for Volume {
    type Key = VolumeId;

    const NOUN: &str = "volume";
    const SINCE: u32 = 7;

    fn key(&self) -> VolumeId {
        self.id
    }

    fn check_put(&self, state: &State) -> Result<(), Rejection> {
        let before = state.volume(self.id).map(|volume| &**volume).filter(|volume| !volume.is_deleted());
        let check = || {
            if let Some(before) = before.filter(|before| self.is_deleted() || (before.node, before.copy) != (self.node, self.copy)) {
                check_unused(state, before, self.is_deleted())?;
            }
            if self.is_deleted() {
                return Ok(());
            }
            if before.is_none_or(|before| (before.node, &before.name) != (self.node, &self.name)) {
                check_place(state, self)?;
            }
            check_capacity(state, before, self)
        };
        check().map_err(|message: String| Rejection::ObjectCheckFailed(message.into()))
    }

    /// The record is all that leads to the data, so it stays until the volume was deleted.
    fn check_delete(&self, _: &State) -> Result<(), Rejection> {
        if self.is_deleted() { Ok(()) } else { Err(Rejection::ObjectCheckFailed(format!("volume {:?} is not deleted", self.name).into())) }
    }

    #[cfg(test)]
    fn sample() -> Self {
        use pannier_model::volume::{AccessMode, AttachmentMode, VolumeCapability, VolumeCreator, VolumeOperation, VolumeStatus};
        use pannier_util::clock::Timestamp;
        Self {
            parameters: [("mode".into(), "0750".into())].into(),
            capacity_min: 3,
            capacity_max: 4,
            capabilities: vec![VolumeCapability { access_mode: AccessMode::SingleWriter, attachment_mode: AttachmentMode::FileSystem }],
            status: VolumeStatus::Ready { path: "/data".into(), size: 5 },
            deleted_at: Some(Timestamp(6)),
            creator: Some(VolumeCreator { job: "shop".into(), group: "db".into(), is_per_node: false }),
            copy: 7,
            operation: Some(VolumeOperation::Backup),
            ..Self::new(VolumeId(1), "default".into(), "db".into(), pannier_model::NodeId(2), Timestamp(8))
        }
    }
}

/// Users on a node that is away do not count: a volume must be recoverable without that node. The scheduler gives them up afterwards. A
/// deletion does not wait for a node that has not returned to a recovered cluster either.
fn check_unused(state: &State, volume: &Volume, is_deletion: bool) -> Result<(), String> {
    let is_ready = state.node(volume.node).is_some_and(|node| node.status == NodeStatus::Ready && !(is_deletion && node.is_awaited()));
    match state.volume_users(volume).into_iter().find(|row| is_ready && !row.is_terminal()) {
        Some(user) => {
            Err(format!("volume {:?} is in use by {}; `pannier job stop {}` stops it", volume.name, user.name(), user.job.key.id))
        }
        None => Ok(()),
    }
}

fn check_place(state: &State, volume: &Volume) -> Result<(), String> {
    let name = &volume.name;
    if !state.has_namespace(&volume.namespace) {
        return Err(format!("namespace {:?} does not exist", volume.namespace));
    }
    let node = state.node(volume.node).ok_or_else(|| format!("node {} does not exist", volume.node.short()))?;
    if node.host_volumes.contains_key(name) {
        return Err(format!("the configuration of node {} has a host volume named {name:?}; choose another name or node", node.name));
    }
    for other in state.volumes_named(&volume.namespace, name).filter(|other| other.id != volume.id && !other.is_deleted()) {
        if other.node == volume.node {
            return Err(format!("node {} has a volume named {name:?} already ({})", node.name, other.id.short()));
        }
        if other.has_unique_name() || volume.has_unique_name() {
            let id = other.id.short();
            return Err(format!("there is a volume named {name:?} already ({id}), and the name of a volume that a job has made is unique"));
        }
    }
    Ok(())
}

/// Only what is asked for is checked. The size that a node reports is a fact.
fn check_capacity(state: &State, before: Option<&Volume>, volume: &Volume) -> Result<(), String> {
    let disk = volume.reserved_disk() - before.filter(|before| before.node == volume.node).map(Volume::reserved_disk).unwrap_or_default();
    if let Some((node, usage)) = state.node(volume.node).zip(state.usage_of(volume.node)) {
        let free = node.resources.available().disk - usage.requested.disk;
        if disk > free {
            return Err(format!("volume {:?} needs {disk} more on node {}, which has {free} of disk free", volume.name, node.name));
        }
    }
    let total = match before {
        Some(before) if before.capacity_min >= volume.capacity_min => return Ok(()),
        Some(before) => volume.capacity() - before.capacity(),
        None => volume.capacity(),
    };
    let added = AddedCapacity { disk, total, is_unlimited: volume.capacity() == MebiBytes::ZERO };
    state.quota_of(&volume.namespace).map_or(Ok(()), |quota| state.quota_state(quota).check_volumes(added))
}

impl Object for VolumeClaim {
    type Key = ClaimId;

    const NOUN: &str = "volume claim";
    const SINCE: u32 = 7;

    fn key(&self) -> ClaimId {
        self.id
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self {
            id: ClaimId(1),
            job: pannier_model::JobKey::new("default", "shop"),
            group: "db".into(),
            instance: 2,
            volume_name: "db".into(),
            volume: VolumeId(3),
            allocation: pannier_model::AllocId(4),
            create_index: 0,
            modify_index: 0,
        }
    }
}
