//! A volume that the cluster manages: a directory on one node that outlives jobs. Nomad calls it a dynamic host volume.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::backup_policy::BackupPolicy;
use crate::standby::Standby;
use crate::{AllocId, ClaimId, Constraint, JobKey, MebiBytes, Node, NodeId, Text, VolumeId};
use pannier_util::clock::Timestamp;

/// The built-in plugin, which makes a directory.
pub const MKDIR_PLUGIN: &str = "mkdir";

/// How long the data of a deleted volume is kept.
pub const RECOVERABLE_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest name of a volume, in bytes.
pub const MAX_NAME_LENGTH: usize = 128;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    pub id: VolumeId,
    pub namespace: Text,
    /// Unique in the namespace on one node; see also [`Self::has_unique_name`]. A deleted volume does not keep its name from others.
    pub name: Text,
    /// The node with the copy in use.
    pub node: NodeId,
    /// The pool that was asked for; empty: any.
    pub node_pool: Text,
    pub constraints: Vec<Constraint>,
    /// [`MKDIR_PLUGIN`] or an external plugin. Empty for a registered volume.
    pub plugin: Text,
    pub parameters: BTreeMap<Text, Text>,
    /// The existing directory of a registered volume. pannier neither creates nor removes it.
    pub registered_path: Option<Text>,
    /// In bytes; 0: none was asked for. It can grow, and the node then has to enlarge the volume.
    pub capacity_min: u64,
    pub capacity_max: u64,
    /// How jobs may use it. Empty: in every way.
    pub capabilities: Vec<VolumeCapability>,
    pub status: VolumeStatus,
    /// A deleted volume cannot be used, but its data is kept for [`RECOVERABLE_FOR`].
    pub deleted_at: Option<Timestamp>,
    /// The job whose `create = true` made it.
    pub creator: Option<VolumeCreator>,
    /// The number of the one copy in use. A move or a restore makes a new copy, and then changes `node` and `copy` in one write.
    pub copy: u32,
    /// The lock that allows one operation at a time.
    pub operation: Option<VolumeOperation>,
    /// No instance may use it: the scheduler stops its users, and places them again when this ends.
    pub is_held: bool,
    /// The block of its specification. It goes before that of a job.
    pub backup: Option<Arc<BackupPolicy>>,
    pub create_time: Timestamp,
    /// Every write has to set it: the evaluations that a change causes get this time.
    pub modify_time: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
    /// The generation that the last adoption gave to its copy; see [`Self::generation`].
    #[serde(default)]
    pub adopted_generation: u32,
    /// Says that the nodes have newer data than this row names, and what to do. The volume is held meanwhile.
    #[serde(default)]
    pub conflict: Option<Text>,
    /// With it, the volume belongs in a Btrfs image.
    #[serde(default)]
    pub standby: Option<Arc<Standby>>,
    /// Whoever deleted it wants jobs to start with an empty volume, although its data can still be recovered.
    #[serde(default)]
    pub is_replaceable: bool,
    /// The site that owns it. The metadata of its node never takes it to another one.
    #[serde(default)]
    pub site: Option<Text>,
    /// The leader has found backups of its name, or cannot rule them out, and has therefore recorded a failure.
    #[serde(default)]
    pub has_earlier_backups: bool,
}

/// What the volume's node has reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeStatus {
    /// The node has not made it yet. Allocations may be placed; the node starts them when it is ready.
    #[default]
    Pending,
    /// `size` is the capacity that it got, in bytes; 0: no limit.
    Ready { path: Text, size: u64 },
    /// The node could not make it. It has never had data.
    Failed { reason: Text },
    /// It was ready, but the node does not find its data now. It is never made again.
    Unavailable { path: Text, size: u64, reason: Text },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCreator {
    /// The id of a job in the volume's namespace. For the child of a periodic or parameterized job, that of its parent.
    pub job: Text,
    pub group: Text,
    /// A system job makes one volume of the name on each of its nodes. It belongs to its node or site, and a drain leaves it there.
    pub is_per_node: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeOperation {
    Move,
    Backup,
    Restore,
    /// The node removes the data of the deleted volume.
    Purge,
    Failover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCapability {
    pub access_mode: AccessMode,
    pub attachment_mode: AttachmentMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessMode {
    ReaderOnly,
    /// As in Nomad, it does not limit the number of writers.
    Writer,
    SingleWriter,
    MultiWriter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachmentMode {
    FileSystem,
    BlockDevice,
}

/// Binds one instance of a group to the volume that it first used, for `sticky` and `create`. It outlives the job, and is removed with
/// the volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeClaim {
    pub id: ClaimId,
    /// For the child of a periodic or parameterized job, its parent.
    pub job: JobKey,
    pub group: Text,
    /// The index of the instance.
    pub instance: u32,
    pub volume_name: Text,
    pub volume: VolumeId,
    /// The allocation that made the claim.
    pub allocation: AllocId,
    pub create_index: u64,
    pub modify_index: u64,
}

impl Volume {
    /// A pending volume of the plugin `mkdir`, without a capacity.
    pub fn new(id: VolumeId, namespace: Text, name: Text, node: NodeId, now: Timestamp) -> Self {
        Self {
            id,
            namespace,
            name,
            node,
            node_pool: "".into(),
            constraints: Vec::new(),
            plugin: MKDIR_PLUGIN.into(),
            parameters: BTreeMap::new(),
            registered_path: None,
            capacity_min: 0,
            capacity_max: 0,
            capabilities: Vec::new(),
            status: VolumeStatus::Pending,
            deleted_at: None,
            creator: None,
            copy: 0,
            operation: None,
            is_held: false,
            backup: None,
            create_time: now,
            modify_time: now,
            create_index: 0,
            modify_index: 0,
            adopted_generation: 0,
            conflict: None,
            standby: None,
            is_replaceable: false,
            site: None,
            has_earlier_backups: false,
        }
    }

    /// It grows whenever another copy comes into use. So of two copies, the one with the higher generation was in use later.
    pub fn generation(&self) -> u32 {
        self.copy.max(self.adopted_generation)
    }

    pub fn is_deleted(&self) -> bool {
        self.deleted_at.is_some()
    }

    /// Whether it is deleted, and has data that can be brought back.
    pub fn is_recoverable(&self) -> bool {
        self.is_deleted() && self.path().is_some() && self.operation != Some(VolumeOperation::Purge)
    }

    /// Whether it is deleted, and keeps jobs from creating an empty volume in its place.
    pub(crate) fn blocks_replacement(&self) -> bool {
        self.is_recoverable() && !self.is_replaceable
    }

    /// Whether it is one of the volumes that a system job has made on each of its nodes.
    pub fn is_per_node(&self) -> bool {
        self.creator.as_ref().is_some_and(|creator| creator.is_per_node)
    }

    /// Whether it has the data of another site than the node's, under a name that the jobs of every site use.
    pub fn is_foreign_to(&self, node: &Node) -> bool {
        self.is_per_node() && self.site.as_deref().zip(node.site()).is_some_and(|(owner, site)| owner != site)
    }

    /// Whether no other volume of the namespace may have its name, on any node.
    pub fn has_unique_name(&self) -> bool {
        self.creator.is_some() && !self.is_per_node()
    }

    /// Whether the new volume waits because its target has backups of its name.
    pub fn is_stopped_at_backups(&self) -> bool {
        self.has_earlier_backups && matches!(self.status, VolumeStatus::Failed { .. })
    }

    /// The directory on its node, once that has reported it.
    pub fn path(&self) -> Option<&Text> {
        match &self.status {
            VolumeStatus::Ready { path, .. } | VolumeStatus::Unavailable { path, .. } => Some(path),
            VolumeStatus::Pending | VolumeStatus::Failed { .. } => None,
        }
    }

    /// The capacity that its node has reported, in bytes; 0: none.
    pub fn size(&self) -> u64 {
        match self.status {
            VolumeStatus::Ready { size, .. } | VolumeStatus::Unavailable { size, .. } => size,
            VolumeStatus::Pending | VolumeStatus::Failed { .. } => 0,
        }
    }

    /// The capacity that counts for a quota.
    pub fn capacity(&self) -> MebiBytes {
        MebiBytes(self.capacity_min.max(self.size()).div_ceil(1 << 20))
    }

    /// What it takes from the disk that its node offers to allocations. Other plugins than `mkdir` have storage of their own.
    pub fn reserved_disk(&self) -> MebiBytes {
        if *self.plugin == *MKDIR_PLUGIN && !self.is_deleted() { MebiBytes(self.capacity_min.div_ceil(1 << 20)) } else { MebiBytes::ZERO }
    }
}

impl VolumeStatus {
    /// Nomad's name of the state.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Ready { .. } => "ready",
            Self::Failed { .. } | Self::Unavailable { .. } => "unavailable",
        }
    }

    /// Why the volume cannot be used.
    pub fn problem(&self) -> Option<&Text> {
        match self {
            Self::Failed { reason } | Self::Unavailable { reason, .. } => Some(reason),
            Self::Pending | Self::Ready { .. } => None,
        }
    }
}

impl VolumeOperation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Move => "move",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Purge => "purge",
            Self::Failover => "failover",
        }
    }
}

impl AccessMode {
    pub const ALL: [Self; 4] = [Self::ReaderOnly, Self::Writer, Self::SingleWriter, Self::MultiWriter];

    pub fn name(self) -> &'static str {
        match self {
            Self::ReaderOnly => "single-node-reader-only",
            Self::Writer => "single-node-writer",
            Self::SingleWriter => "single-node-single-writer",
            Self::MultiWriter => "single-node-multi-writer",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

impl AttachmentMode {
    pub const ALL: [Self; 2] = [Self::FileSystem, Self::BlockDevice];

    pub fn name(self) -> &'static str {
        match self {
            Self::FileSystem => "file-system",
            Self::BlockDevice => "block-device",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

/// Checks the name of a new volume. It may end with an index in brackets, as `per_alloc` needs it.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.[]".contains(c);
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if starts_well && name.len() <= MAX_NAME_LENGTH && name.chars().all(is_allowed) && !name.contains("..") {
        return Ok(());
    }
    Err(format!(
        "{name:?} is not a valid name for a volume: use up to {MAX_NAME_LENGTH} letters, digits, `-`, `_` and single dots, \
         and start with a letter or a digit"
    ))
}

/// One of the volumes that a Compose mount without a source has had. It is displayed as the volume's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation<'a> {
    /// The name of the volume with the number 1.
    pub first: &'a str,
    pub number: u32,
}

impl<'a> Generation<'a> {
    const SEPARATOR: &'static str = ".renewed-";

    /// Ignores the index of a replica. A volume that was never renewed has the number 1.
    pub fn of(name: &'a str) -> Self {
        let name = name.split_once('[').map_or(name, |(declared, _)| declared);
        let renewed = name.rsplit_once(Self::SEPARATOR).and_then(|(first, number)| Some(Self { first, number: number.parse().ok()? }));
        renewed.unwrap_or(Self { first: name, number: 1 })
    }

    pub fn is_renewal_of(self, earlier: Generation<'_>) -> bool {
        self.first == earlier.first && self.number > earlier.number
    }
}

impl std::fmt::Display for Generation<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.number {
            1 => formatter.write_str(self.first),
            number => write!(formatter, "{}{}{number}", self.first, Self::SEPARATOR),
        }
    }
}

/// The attribute of a node that has this plugin. Its value is the plugin's version.
pub fn plugin_attribute(plugin: &str) -> String {
    format!("plugins.host_volume.{plugin}.version")
}
