//! State that all parts of a running node share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{Notify, Semaphore};

use super::allocations::journal::Journal;
use super::allocations::reporter::Reports;
use super::allocations::running_downloads::RunningDownloads;
use super::config::NodeConfig;
use super::network::alloc_network::AllocNetworks;
use super::offline::last_contact::LastContact;
use super::offline::offline_revert::Reverts;
use super::offline::outage::OutageRecord;
use super::output::logs::LogState;
use super::output::results::{Offers, ResultArchive};
use super::storage::disk_report::DiskReport;
use super::storage::shared_sync::SharedSync;
use super::storage::transfer::OtherNodes;
use super::task_runner::prefetch::PrefetchedArtifacts;
use super::tasks::followed_data::FollowedData;
use super::tasks::task_api::TaskApis;
use super::tasks::task_runtime::Runtime;
use super::volumes::NodeVolumes;
use pannier_artifacts::Fetcher;
use pannier_model::{AllocId, Node, Text, metered_link};
use pannier_rpc::{LinkError, NodeLink};
use pannier_util::clock::{SteadyClock, Timestamp};
use pannier_util::hashed_files::HashedFiles;
use pannier_util::sync::lock;

/// The servers count as unreachable if they have not responded this long after the node's start.
pub const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Shared {
    pub config: NodeConfig,
    pub clock: SteadyClock,
    /// The node's facts as last registered. Tasks can refer to them.
    pub node: ArcSwap<Node>,
    pub runtime: Arc<dyn Runtime>,
    pub networks: AllocNetworks,
    pub followed: Arc<FollowedData>,
    pub link: Arc<dyn NodeLink>,
    /// `None`: the secrets of tasks with a `vault` block are variables.
    pub vault: Option<crate::tasks::vault::Vault>,
    /// How often each task was killed for its memory since the agent's start.
    pub memory_kills: std::sync::Mutex<BTreeMap<(AllocId, Text), u64>>,
    pub artifacts: Fetcher,
    pub prefetched: PrefetchedArtifacts,
    pub downloads: RunningDownloads,
    /// The cache of the input files of runs.
    pub inputs: Arc<HashedFiles>,
    /// The input files that are still arriving.
    pub incoming_inputs: Arc<pannier_transfer::Inbox>,
    /// Set once the agent's API answers, if the agent belongs to a cluster.
    pub other_nodes: OnceLock<Arc<dyn OtherNodes>>,
    pub task_api: TaskApis,
    pub disks: DiskReport,
    pub journal: Journal,
    pub volumes: NodeVolumes,
    pub logs: LogState,
    pub results: ResultArchive,
    pub result_offers: Offers,
    pub reports: Reports,
    pub reverts: Reverts,
    /// Limits how many allocations' directories are removed at once.
    pub removal_permits: Semaphore,
    /// Syncs the root of the allocations after removals.
    pub removal_sync: SharedSync,
    /// Limits how many results are synced at once.
    pub sync_permits: Semaphore,
    pub agent_env: BTreeMap<String, String>,
    pub started_at: Timestamp,
    /// Notified when facts of this machine have changed that the servers should know.
    pub facts_changed: Notify,
    /// When the servers answered last, by [`Shared::now`]. After a start, the stored time of the previous run, if there is one.
    pub heard_at: AtomicI64,
    /// The servers expect the next heartbeat within this time, in nanoseconds.
    pub ttl: AtomicU64,
    pub last_contact: LastContact,
    /// Whether the servers have rejected the latest registration or heartbeat.
    pub rejected: AtomicBool,
    /// Notified when the leader has found that another machine runs as this node.
    pub found_cloned: Notify,
    /// Notified when a server has said that this node was revoked.
    pub found_revoked: Notify,
    pub outage: std::sync::Mutex<OutageRecord>,
    pub namespace_stays: std::sync::Mutex<crate::allocations::namespace_stays::NamespaceStays>,
}

impl Shared {
    /// The current time, which is passed to all decisions. Restart delays and health deadlines use it, so it ignores changes of the wall
    /// clock while the node runs.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Notes that the servers have answered and expect the next heartbeat within `ttl`. `sent` is the time of the request, by the clock of leases.
    pub fn record_contact(&self, ttl: Duration, sent: Duration) {
        self.last_contact.note_request(sent);
        self.ttl.store(u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.heard_at.store(self.now().0, Ordering::Relaxed);
        self.rejected.store(false, Ordering::Relaxed);
        lock(&self.outage).end();
        self.last_contact.renewed.notify_one();
        self.followed.set_offline(false);
    }

    /// Notes that a registration or a heartbeat has failed.
    pub fn record_failure(&self, error: &LinkError) {
        self.rejected.store(matches!(error, LinkError::Refused(_) | LinkError::Contested | LinkError::Cloned), Ordering::Relaxed);
        if error.is_revocation() {
            self.found_revoked.notify_one();
        }
        if self.silence() >= CONTACT_TIMEOUT {
            lock(&self.outage).note(error.to_string(), self.silence(), Timestamp::now());
        }
        self.check_contact();
    }

    /// The time since the last contact, or since the node's start.
    fn silence(&self) -> Duration {
        self.now().since(self.heard_at().max(self.started_at))
    }

    /// Marks the node as offline if the servers have been silent for longer than a heartbeat may take.
    pub fn check_contact(&self) {
        if self.silence() >= self.allowed_silence().max(CONTACT_TIMEOUT) {
            self.followed.set_offline(true);
        }
    }

    /// Directly after the node's start, waits until it is known whether the servers respond.
    pub async fn first_contact(&self) {
        if self.ttl().is_zero() {
            tokio::time::sleep(CONTACT_TIMEOUT.saturating_sub(self.now().since(self.started_at))).await;
            self.check_contact();
        }
    }

    pub fn is_rejected(&self) -> bool {
        self.rejected.load(Ordering::Relaxed)
    }

    pub fn heard_at(&self) -> Timestamp {
        Timestamp(self.heard_at.load(Ordering::Relaxed))
    }

    /// After this time without contact, the node works without the servers. A metered node does not wait for its long ttl.
    pub fn allowed_silence(&self) -> Duration {
        let ttl = self.ttl();
        let is_slow = self.config.metered_link && ttl >= metered_link::HEARTBEAT_INTERVAL * metered_link::INTERVALS_PER_TTL;
        if is_slow { ttl / (metered_link::INTERVALS_PER_TTL - 1) } else { ttl }
    }

    /// The time within which the servers expect a heartbeat. A shorter silence means nothing.
    pub fn ttl(&self) -> Duration {
        Duration::from_nanos(self.ttl.load(Ordering::Relaxed))
    }
}
