//! Whether an instance may use a volume on a node. The scheduler and `apply` share this rule, so no committed state has two writers on a
//! volume that allows one, or an instance on a node without its data.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::group::VolumeRequest;
use crate::standby::Standby;
use crate::volume::{AccessMode, AttachmentMode, MKDIR_PLUGIN, Volume, VolumeClaim, VolumeCreator, plugin_attribute};
use crate::{AllocId, Job, JobKey, JobType, MebiBytes, Node, NodeId, Text, VolumeId};
use pannier_util::clock::Timestamp;

/// Everything that is known about one name of a volume in one namespace.
#[derive(Clone, Debug, Default)]
pub struct NamedVolumes {
    pub name: Text,
    /// Deleted ones included.
    pub volumes: Vec<Arc<Volume>>,
    pub claims: Vec<Arc<VolumeClaim>>,
    pub writers: Vec<VolumeWriter>,
    /// The name of a node whose configuration has a host volume of this name. Only looked for if all volumes are deleted.
    pub configured_on: Option<Text>,
    /// The nodes that wait for the data of their site.
    pub waiting_nodes: BTreeSet<NodeId>,
}

/// An allocation that writes to the volume on its node, and that the servers want to run. One that is stopped or lost does not count:
/// its node starts no other writer before it has ended.
#[derive(Clone, Debug)]
pub struct VolumeWriter {
    pub allocation: AllocId,
    /// The name of the allocation.
    pub name: Text,
    pub node: NodeId,
    pub is_exclusive: bool,
}

/// One `volume` block of one instance.
#[derive(Clone, Copy)]
pub struct VolumeUse<'a> {
    pub job: &'a Job,
    pub group: &'a Text,
    pub instance: u32,
    pub request: &'a VolumeRequest,
}

/// The volume that an instance gets on a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Grant {
    /// The host volume of the node's configuration.
    Configured,
    Existing(Arc<Volume>),
    /// The placement makes it.
    New,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Refusal {
    /// The node has no volume of the name.
    Absent,
    /// The host volume of the node's configuration is read-only.
    ReadOnly,
    /// The instance needs a volume on another node.
    Elsewhere(Arc<Volume>),
    /// The node does not have the plugin that would make the volume.
    NoPlugin,
    /// The data can still be recovered, so no empty volume takes its place.
    Deleted(Arc<Volume>),
    /// The configuration of the node with this name has a host volume of the name. No empty volume takes its place.
    Configured(Text),
    Held(Arc<Volume>),
    /// Its node has reported a problem.
    Unavailable(Arc<Volume>),
    /// The volume's capabilities do not include the modes of the block.
    Mode(Arc<Volume>),
    /// The allocation with this name writes to it.
    InUse(Text),
    /// The instance with this index has claimed it.
    Claimed(u32),
    /// The data of the node's site is on another box. No empty volume takes its place.
    AwaitsSiteData,
    /// The volume on the node has the data of another site.
    OtherSite,
}

/// What the volumes of a placement add.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddedCapacity {
    /// On the disk that the node offers to allocations.
    pub disk: MebiBytes,
    /// For the quota.
    pub total: MebiBytes,
    /// A new volume has no capacity.
    pub is_unlimited: bool,
}

impl NamedVolumes {
    pub fn admit(&self, wanted: &VolumeUse<'_>, node: &Node) -> Result<Grant, Refusal> {
        if let Some(claimed) = self.claimed_by(wanted) {
            return match claimed {
                volume if volume.is_deleted() => Err(Refusal::Deleted(Arc::clone(volume))),
                volume if volume.node != node.id => Err(Refusal::Elsewhere(Arc::clone(volume))),
                volume => self.admit_to(volume, wanted),
            };
        }
        if let Some(volume) = self.live().find(|volume| volume.node == node.id) {
            return match self.rival_claim(volume, wanted) {
                Some(claim) => Err(Refusal::Claimed(claim.instance)),
                None if volume.is_foreign_to(node) => Err(Refusal::OtherSite),
                None => self.admit_to(volume, wanted),
            };
        }
        if wanted.request.create {
            return self.admit_new(wanted, node);
        }
        match node.host_volumes.get(&self.name) {
            Some(volume) if volume.read_only && !wanted.request.read_only => Err(Refusal::ReadOnly),
            Some(_) => Ok(Grant::Configured),
            None => Err(Refusal::Absent),
        }
    }

    /// The volumes that are not deleted.
    pub fn live(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.volumes.iter().filter(|volume| !volume.is_deleted())
    }

    pub fn claim_of(&self, wanted: &VolumeUse<'_>) -> Option<&Arc<VolumeClaim>> {
        self.claims_of_group(wanted).find(|claim| claim.instance == wanted.instance)
    }

    /// The volume that a claim binds the instance to. A deleted volume binds it until another one is made in its place.
    pub fn claimed_by(&self, wanted: &VolumeUse<'_>) -> Option<&Arc<Volume>> {
        let claim = self.claim_of(wanted).filter(|_| wanted.request.sticky || wanted.request.create)?;
        let volume = self.volumes.iter().find(|volume| volume.id == claim.volume)?;
        let is_replaced = |deleted_at| !volume.blocks_replacement() || self.live().any(|other| other.create_time >= deleted_at);
        (!volume.deleted_at.is_some_and(is_replaced)).then_some(volume)
    }

    fn claims_of_group(&self, wanted: &VolumeUse<'_>) -> impl Iterator<Item = &Arc<VolumeClaim>> + use<'_> {
        let (job, group) = (wanted.owner(), wanted.group.clone());
        self.claims.iter().filter(move |claim| claim.job == job && claim.group == group)
    }

    /// An instance that writes alone keeps its volume while it does not run.
    fn rival_claim(&self, volume: &Volume, wanted: &VolumeUse<'_>) -> Option<&Arc<VolumeClaim>> {
        let is_own = wanted.request.sticky && !wanted.request.create && is_exclusive(wanted.request, volume);
        self.claims_of_group(wanted).find(|claim| is_own && claim.volume == volume.id && claim.instance != wanted.instance)
    }

    fn admit_to(&self, volume: &Arc<Volume>, wanted: &VolumeUse<'_>) -> Result<Grant, Refusal> {
        let request = wanted.request;
        if volume.is_held {
            return Err(Refusal::Held(Arc::clone(volume)));
        }
        if volume.status.problem().is_some() {
            return Err(Refusal::Unavailable(Arc::clone(volume)));
        }
        if !has_capability(volume, request) {
            return Err(Refusal::Mode(Arc::clone(volume)));
        }
        let conflicts = |writer: &&VolumeWriter| writer.node == volume.node && (writer.is_exclusive || is_exclusive(request, volume));
        match self.writers.iter().find(conflicts).filter(|_| request.writes() && wanted.job.one_off_of().is_none()) {
            Some(writer) => Err(Refusal::InUse(writer.name.clone())),
            None => Ok(Grant::Existing(Arc::clone(volume))),
        }
    }

    fn admit_new(&self, wanted: &VolumeUse<'_>, node: &Node) -> Result<Grant, Refusal> {
        let is_per_node = wanted.is_per_node();
        let mut rivals = self.volumes.iter().filter(|volume| !(is_per_node && volume.is_per_node() && volume.node != node.id));
        if let Some(volume) = rivals.clone().find(|volume| !volume.is_deleted()) {
            return Err(Refusal::Elsewhere(Arc::clone(volume)));
        }
        if self.waiting_nodes.contains(&node.id) {
            return Err(Refusal::AwaitsSiteData);
        }
        if let Some(volume) = rivals.find(|volume| volume.blocks_replacement()) {
            return Err(Refusal::Deleted(Arc::clone(volume)));
        }
        let configured_on =
            if is_per_node { node.host_volumes.contains_key(&self.name).then_some(&node.name) } else { self.configured_on.as_ref() };
        if let Some(name) = configured_on {
            return Err(Refusal::Configured(name.clone()));
        }
        if node.attributes.contains_key(plugin_attribute(wanted.request.plugin()).as_str()) {
            Ok(Grant::New)
        } else {
            Err(Refusal::NoPlugin)
        }
    }
}

impl VolumeUse<'_> {
    /// The job that claims and new volumes belong to. The children of a job share them.
    pub fn owner(&self) -> JobKey {
        self.job.parent().unwrap_or_else(|| self.job.key.clone())
    }

    pub fn is_per_node(&self) -> bool {
        matches!(self.job.job_type, JobType::System | JobType::SysBatch)
    }

    /// Whether a claim has to bind the instance to `volume`. A unique name does that by itself, and so does the node of a system job.
    pub fn needs_claim(&self, volume: &Volume) -> bool {
        !self.is_per_node() && (self.request.sticky || (self.request.create && !volume.has_unique_name()))
    }

    /// The volume as it is after the placement. `None`: it is one of the node's configuration. `id` is for a new one.
    pub fn volume_after(&self, grant: &Grant, id: VolumeId, node: NodeId, now: Timestamp) -> Option<Volume> {
        let capacity = self.request.capacity;
        match grant {
            Grant::Configured => None,
            Grant::Existing(volume) if self.grows(volume) => {
                let capacity_max = volume.capacity_max.max(capacity);
                Some(Volume { capacity_min: capacity, capacity_max, modify_time: now, ..Volume::clone(volume) })
            }
            Grant::Existing(volume) => Some(Volume::clone(volume)),
            Grant::New => Some(Volume {
                plugin: self.request.plugin().into(),
                parameters: self.request.parameters.clone(),
                capacity_min: capacity,
                capacity_max: capacity,
                creator: Some(VolumeCreator { job: self.owner().id, group: self.group.clone(), is_per_node: self.is_per_node() }),
                standby: self.request.standby.map(|policy| Arc::new(Standby::new(policy, id))),
                ..Volume::new(id, self.job.key.namespace.clone(), self.request.source_of(self.instance), node, now)
            }),
        }
    }

    fn grows(&self, volume: &Volume) -> bool {
        self.request.create && volume.creator.is_some() && self.request.capacity > volume.capacity_min
    }
}

impl AddedCapacity {
    pub fn add(&mut self, wanted: &VolumeUse<'_>, grant: &Grant) {
        let asked = MebiBytes(wanted.request.capacity.div_ceil(1 << 20));
        let (plugin, disk, total) = match grant {
            Grant::New => (wanted.request.plugin(), MebiBytes::ZERO, MebiBytes::ZERO),
            Grant::Existing(volume) if wanted.grows(volume) => (&*volume.plugin, volume.reserved_disk(), volume.capacity()),
            Grant::Existing(_) | Grant::Configured => return,
        };
        self.disk += if plugin == MKDIR_PLUGIN { asked - disk } else { MebiBytes::ZERO };
        self.total += asked - total;
        self.is_unlimited |= asked == MebiBytes::ZERO;
    }
}

/// Whether the block writes to the volume, and allows no other writer. A block without a mode follows the volume's capabilities.
pub fn is_exclusive(request: &VolumeRequest, volume: &Volume) -> bool {
    let offers = |mode| volume.capabilities.iter().any(|capability| capability.access_mode == mode);
    let offers_no_other = || offers(AccessMode::SingleWriter) && !offers(AccessMode::Writer) && !offers(AccessMode::MultiWriter);
    request.writes() && (request.access() == AccessMode::SingleWriter || offers_no_other())
}

fn has_capability(volume: &Volume, request: &VolumeRequest) -> bool {
    let attachment_mode = AttachmentMode::named(&request.attachment_mode).unwrap_or(AttachmentMode::FileSystem);
    let allows = |offered: AccessMode| match AccessMode::named(&request.access_mode) {
        Some(mode) => mode == offered,
        None => !request.writes() || offered != AccessMode::ReaderOnly,
    };
    volume.capabilities.is_empty()
        || volume.capabilities.iter().any(|capability| capability.attachment_mode == attachment_mode && allows(capability.access_mode))
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
