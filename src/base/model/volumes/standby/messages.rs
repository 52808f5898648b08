//! What primaries and standbys tell the leader, and each other.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Text, Volume, VolumeId};
use pannier_util::clock::Timestamp;

/// What a node tells the leader. The leader keeps it in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandbyReport {
    /// The primary asks for a lease. The leader grants it by accepting the report. The `unreachable` standbys do not answer it directly.
    Lease {
        volume: VolumeId,
        generation: u32,
        unreachable: Vec<NodeId>,
        /// The `modify_index` of the volume's row that the node's keeper follows.
        #[serde(default)]
        followed_index: u64,
    },
    /// The primary shuts down, and its tasks have ended. The leader accepts the report while a switch of this volume is in progress.
    Leaving(VolumeId),
    Copy(CopyStatus),
    /// The primary's agent was told to stop, and leaves the tasks running. It could not announce a shutdown that follows.
    AgentStops(VolumeId),
}

/// What a standby has of a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStatus {
    pub set: VolumeId,
    pub number: u32,
    /// The volumes in its newest complete copy, with their generations.
    pub volumes: Vec<(VolumeId, u32)>,
    /// That copy has all that was written until this long ago.
    pub age: Duration,
    /// The time since the last sign of life of the primary.
    pub quiet_for: Duration,
    /// The takeover for which it has the last snapshot, or has waited for the end of the lease.
    pub ready_for: Option<Timestamp>,
    pub failure: Option<Text>,
    #[serde(default)]
    pub defect: Option<CopyDefect>,
    /// The switch for which it has verified and renewed its copy.
    #[serde(default)]
    pub caught_up_for: Option<Timestamp>,
    /// See [`SnapshotOffer::is_last`]. It ends when the primary asks for a lease again.
    #[serde(default)]
    pub is_last: bool,
    /// The time since this standby may last have granted a lease. `None` from an earlier release.
    #[serde(default)]
    pub since_grant: Option<Duration>,
    /// The primary has just asked this standby for the leases of all volumes, so its disk works, with or without its agent.
    #[serde(default)]
    pub is_primary_asking: bool,
    /// The primary's TCP port, if the copies keep passing through the servers because it does not answer.
    #[serde(default)]
    pub blocked_port: Option<u16>,
}

/// Why a standby could not run tasks on its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyDefect {
    /// A part of it cannot be read, or has a wrong checksum.
    Damaged,
    NoRoom,
}

/// A standby asks the primary for the newest snapshots of a set. This and the following types are JSON.
#[derive(Clone, Serialize, Deserialize)]
pub struct SnapshotRequest {
    pub standby: NodeId,
    pub number: u32,
    /// The snapshots that it has.
    pub bases: Vec<(VolumeId, String)>,
    /// For the last snapshots before this planned takeover.
    pub takeover: Option<Timestamp>,
    pub contact: Contact,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SnapshotOffer {
    pub snapshots: Vec<Snapshot>,
    pub contact: Contact,
    /// The primary shuts down, and its tasks had ended before these snapshots.
    #[serde(default)]
    pub is_last: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub volume: VolumeId,
    pub generation: u32,
    pub name: String,
    /// Only the differences from this snapshot are sent. It equals `name` if nothing has changed.
    pub base: Option<String>,
}

/// How one node reaches another one without the servers. It has no `Debug`, because of the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    pub address: SocketAddr,
    /// Authenticates the datagrams from that node.
    pub key: [u8; 32],
    /// Where that node gives out snapshots. `None` for an earlier release.
    #[serde(default)]
    pub transfers: Option<TransferPort>,
}

/// A TCP port with TLS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferPort {
    pub port: u16,
    /// The only certificate that is accepted there, in DER.
    pub certificate: Vec<u8>,
}

impl CopyStatus {
    pub fn has(&self, volume: &Volume) -> bool {
        self.volumes.contains(&(volume.id, volume.generation()))
    }
}
