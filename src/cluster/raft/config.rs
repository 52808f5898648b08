//! Settings of consensus.

use std::path::PathBuf;
use std::time::Duration;

use openraft::SnapshotPolicy;

use super::error::RaftError;
use super::network::Dialer;
use pannier_codec::LEVEL;

/// Consensus settings of one server. [`RaftConfig::new`] has the values for a cluster in one region.
#[derive(Clone)]
pub struct RaftConfig {
    /// Holds `raft/` (the log) and `snapshots/`.
    pub data_dir: PathBuf,
    /// Where other servers reach this one, `host:port`. It is written into the membership when the directory is new. May be empty.
    pub address: String,
    /// Display name of this server.
    pub name: String,
    /// Opens connections to other servers. `None`: this server never has peers.
    pub dialer: Option<Dialer>,
    pub formation: Formation,
    /// Several heartbeats fit into a lease, so losing one does not matter. Each heartbeat wakes every server, even an idle one.
    pub heartbeat_interval: Duration,
    /// A follower starts an election after the leader's lease (`election_timeout_max`) plus a random time between these two without a
    /// message from the leader. A busy disk can delay a server by some 50 ms, so shorter times cause needless elections.
    /// If the leader refuses connections, the election starts right after the lease.
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    /// Stretches these three times, and all limits that depend on them.
    pub multiplier: Multiplier,
    pub snapshot: SnapshotThresholds,
    /// The schema level that this build understands: [`LEVEL`].
    pub level: u32,
    /// Whether an earlier program comes back if this one does not work. Until [`Raft::confirm_upgrade`](super::Raft::confirm_upgrade), the
    /// log then gets nothing that the earlier program cannot read.
    pub is_unconfirmed: bool,
}

/// A factor for the times of consensus, for machines or links that are too slow for the usual ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Multiplier(u32);

impl Multiplier {
    pub const MAX: u32 = 10;

    /// The nearest factor from 1 to [`Self::MAX`].
    pub fn new(factor: u32) -> Self {
        Self(factor.clamp(1, Self::MAX))
    }

    pub fn scale(self, time: Duration) -> Duration {
        time * self.0
    }
}

impl Default for Multiplier {
    fn default() -> Self {
        Self(1)
    }
}

/// What a server with a new directory does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Formation {
    /// Creates a cluster with this server as its only member.
    Alone,
    /// Waits until the leader of an existing cluster adds it.
    Join,
}

/// A snapshot is taken when this much was applied since the last one.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotThresholds {
    pub entries: u64,
    /// Size of the encoded requests.
    pub bytes: u64,
}

impl Default for SnapshotThresholds {
    fn default() -> Self {
        Self { entries: 50_000, bytes: 64 << 20 }
    }
}

impl RaftConfig {
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            address: String::new(),
            name: String::new(),
            dialer: None,
            formation: Formation::Alone,
            heartbeat_interval: Duration::from_millis(400),
            election_timeout_min: Duration::from_millis(600),
            election_timeout_max: Duration::from_millis(1000),
            multiplier: Multiplier::default(),
            snapshot: SnapshotThresholds::default(),
            level: LEVEL,
            is_unconfirmed: false,
        }
    }

    pub(super) fn openraft(&self) -> Result<openraft::Config, RaftError> {
        if self.snapshot.entries == 0 || self.snapshot.bytes == 0 {
            return Err(RaftError::Settings("snapshot thresholds must not be 0".to_owned()));
        }
        let milliseconds = |duration: Duration| u64::try_from(self.multiplier.scale(duration).as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: "pannier".to_owned(),
            heartbeat_interval: milliseconds(self.heartbeat_interval),
            election_timeout_min: milliseconds(self.election_timeout_min),
            election_timeout_max: milliseconds(self.election_timeout_max),
            enable_pre_vote: Some(true),
            // A restarted leader starts a new term instead of resuming its old one. Otherwise entries that it had sent but not yet synced
            // could be written again with other contents under the same id.
            enable_leader_restore: Some(false),
            // Time for the receiver to check and install a snapshot, in ms. The transfer time is added in `network`.
            install_snapshot_timeout: 120_000,
            // `compaction` takes snapshots and purges the log.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // Twice the number of entries between two snapshots. A follower that lags further behind gets a snapshot.
            replication_lag_threshold: self.snapshot.entries.saturating_mul(2),
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| RaftError::Settings(error.to_string()))
    }
}
