//! The stored state of offline reverts. It has its own file, so that earlier releases can still read the journal.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::NodeConfig;
use crate::machine::identity::write_durably;
use pannier_model::node_revert::ABANDONED;
use pannier_model::{AllocId, Allocation, JobKey, Text};
use pannier_runtime::drivers::docker::KeptImages;
use pannier_util::blocking;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

const REVIEW_INTERVAL: Duration = Duration::from_secs(30);
const FILE: &str = "offline-reverts.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub kept: Vec<Kept>,
    pub abandoned: Vec<Abandoned>,
}

/// The last healthy allocation of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Kept {
    pub id: AllocId,
    pub job: JobKey,
    pub phase: Phase,
    /// The `desired_description` before the stop, which marks the allocation as tied.
    pub run_description: Text,
    pub stop_description: Text,
    /// The images that its tasks have run. The update may move their tags.
    pub digests: Vec<(Text, Text)>,
    /// The allocation in whose place it was revived.
    pub successor: Option<AllocId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Kept,
    Revived,
    Ending,
}

/// An allocation that the node has ended in order to go back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Abandoned {
    pub id: AllocId,
    pub restored_version: u64,
}

pub struct Reverts {
    client_dir: PathBuf,
    run_root: PathBuf,
    pub(super) record: watch::Sender<Record>,
    /// When assignments have last arrived. The record changes only under this lock.
    pub(super) last_batch: tokio::sync::Mutex<Option<Instant>>,
    /// Whether allocations have become healthy since the agent's start. Undecided and ended ones are missing.
    health: Mutex<BTreeMap<AllocId, bool>>,
    /// The allocations of projects with `sites` that are starting or stopping.
    changing: Mutex<BTreeMap<AllocId, JobKey>>,
    digests: Mutex<BTreeMap<AllocId, Vec<(Text, Text)>>>,
}

impl Record {
    pub fn has(&self, id: AllocId) -> bool {
        self.kept.iter().any(|kept| kept.id == id)
    }

    pub fn has_phase(&self, job: &JobKey, phase: Phase) -> bool {
        self.kept.iter().any(|kept| kept.job == *job && kept.phase == phase)
    }
}

impl Reverts {
    pub fn load(config: &NodeConfig) -> Self {
        let client_dir = config.client_dir();
        let read = fs::read(client_dir.join(FILE)).and_then(|bytes| serde_json::from_slice::<Record>(&bytes).map_err(io::Error::other));
        let record = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::error!(%error, file = FILE, "cannot read the last healthy versions; updates in progress need the servers to roll back");
            }
            Record::default()
        });
        Self {
            client_dir,
            run_root: config.run_root(),
            record: watch::Sender::new(record),
            last_batch: Default::default(),
            health: Mutex::default(),
            changing: Mutex::default(),
            digests: Mutex::default(),
        }
    }

    /// Whether the allocation's files and cached data must outlast its end.
    pub fn keeps(&self, id: AllocId) -> bool {
        self.record.borrow().has(id)
    }

    /// Says why the node has abandoned this allocation, if it has.
    pub fn why_abandoned(&self, id: AllocId) -> Option<String> {
        let version = self.record.borrow().abandoned.iter().find(|abandoned| abandoned.id == id)?.restored_version;
        Some(format!("{ABANDONED}, so the node rolled back to version {version}"))
    }

    pub fn health(&self, id: AllocId) -> Option<bool> {
        lock(&self.health).get(&id).copied()
    }

    pub fn set_health(&self, id: AllocId, is_healthy: bool) {
        lock(&self.health).insert(id, is_healthy);
    }

    pub(super) fn digests(&self, id: AllocId) -> Vec<(Text, Text)> {
        lock(&self.digests).get(&id).cloned().unwrap_or_default()
    }

    /// Notes what the image tags of an allocation stand for, by task.
    pub fn set_digests(&self, id: AllocId, digests: Vec<(Text, Text)>) {
        lock(&self.digests).insert(id, digests);
    }

    pub fn set_changing(&self, allocation: &Allocation, is_changing: bool) {
        if is_changing {
            lock(&self.changing).insert(allocation.id, allocation.job.key.clone());
        } else {
            lock(&self.changing).remove(&allocation.id);
        }
    }

    /// Whether another allocation of the same job is starting or stopping.
    pub fn are_others_changing(&self, allocation: &Allocation) -> bool {
        lock(&self.changing).iter().any(|(id, job)| *id != allocation.id && *job == allocation.job.key)
    }

    pub fn note_end(&self, id: AllocId) {
        lock(&self.changing).remove(&id);
        lock(&self.digests).remove(&id);
        lock(&self.health).remove(&id);
    }

    /// Waits until the revived allocations that give way to this one have ended, and have returned their data.
    pub async fn handed_over(&self, allocation: &Allocation) {
        let is_free = |record: &Record| record.has(allocation.id) || !record.has_phase(&allocation.job.key, Phase::Ending);
        let mut changes = self.record.subscribe();
        // The sender lives as long as `self`.
        let _ = changes.wait_for(is_free).await;
    }

    /// Waits until the node has to request all assignments again. The servers announce no change for the place of a revived allocation.
    pub async fn review_due(&self, last_request: Instant) {
        let mut changes = self.record.subscribe();
        tokio::time::sleep_until(last_request + REVIEW_INTERVAL).await;
        // The sender lives as long as `self`.
        let _ = changes.wait_for(|record| record.kept.iter().any(|kept| kept.phase == Phase::Revived)).await;
    }

    pub(super) fn get(&self) -> Record {
        self.record.borrow().clone()
    }

    /// Writes the record if it has changed, and puts it into effect. On a full disk it holds until the agent ends: the journal alone
    /// keeps two versions from running together.
    pub(super) async fn set(&self, record: Record) {
        if *self.record.borrow() == record {
            return;
        }
        let client_dir = self.client_dir.clone();
        let images = KeptImages::beside(&self.run_root);
        let stored = record.clone();
        let write = move || -> io::Result<()> {
            let ids: Vec<AllocId> = stored.kept.iter().map(|kept| kept.id).collect();
            images.retain(&ids).or_log();
            write_durably(&client_dir, FILE, &serde_json::to_string(&stored)?)
        };
        if let Err(error) = blocking::run(write).await.flatten() {
            tracing::warn!(%error, "cannot record the last healthy versions; after a reboot, the node needs the servers to roll back");
        }
        self.record.send_replace(record);
    }
}
