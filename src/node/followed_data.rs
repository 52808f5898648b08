//! Cluster data that this node follows beside its assignments, for templates and name resolution (see `rpc::node_data`).
//!
//! One loop asks the servers for all subjects together. While the servers are unreachable, the last answers remain valid.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::model::NodeId;
use crate::rpc::NodeLink;
use crate::rpc::node_data::{Data, Followed, Subject};
use crate::util::backoff::Backoff;

const RETRY_BASE: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// How long a subject without followers is kept up to date after its last use.
const IDLE_TTL: Duration = Duration::from_secs(300);

/// The followed subjects and their last answers.
pub struct FollowedData {
    entries: Mutex<BTreeMap<Subject, Entry>>,
    /// Counts added subjects.
    wanted: watch::Sender<u64>,
    /// Counts answers.
    changed: watch::Sender<u64>,
}

struct Entry {
    followers: usize,
    last_used: Instant,
    version: Option<u64>,
    data: Option<Arc<Data>>,
}

impl Default for FollowedData {
    fn default() -> Self {
        Self { entries: Mutex::default(), wanted: watch::Sender::new(0), changed: watch::Sender::new(0) }
    }
}

impl FollowedData {
    /// The last answer. `None`: there has been none yet.
    pub fn get(&self, subject: &Subject) -> Option<Arc<Data>> {
        let mut entries = self.entries();
        let entry = entries.get_mut(subject)?;
        entry.last_used = Instant::now();
        entry.data.clone()
    }

    /// Signals every new answer.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// The number of answers so far.
    pub fn answers(&self) -> u64 {
        *self.changed.borrow()
    }

    /// Returns the answer, and waits for it if there is none yet. The subject is then followed for some minutes, so that the next call
    /// returns at once.
    pub async fn fetch(&self, subject: &Subject, timeout: Duration) -> Option<Arc<Data>> {
        let mut changes = self.changes();
        self.add(subject, 0);
        let answered = async {
            loop {
                changes.mark_unchanged();
                if let Some(data) = self.get(subject) {
                    return data;
                }
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::time::timeout(timeout, answered).await.ok()
    }

    fn add(&self, subject: &Subject, followers: usize) {
        let mut entries = self.entries();
        if let Some(entry) = entries.get_mut(subject) {
            entry.followers += followers;
            entry.last_used = Instant::now();
            return;
        }
        entries.insert(subject.clone(), Entry { followers, last_used: Instant::now(), version: None, data: None });
        drop(entries);
        self.wanted.send_modify(|count| *count += 1);
    }

    fn release(&self, subject: &Subject) {
        if let Some(entry) = self.entries().get_mut(subject) {
            entry.followers -= 1;
        }
    }

    /// Asks the servers forever.
    pub async fn run(self: Arc<Self>, node: NodeId, link: Arc<dyn NodeLink>) {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        let mut wanted = self.wanted.subscribe();
        loop {
            wanted.mark_unchanged();
            let followed = self.followed();
            if followed.is_empty() {
                if wanted.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let answered = tokio::select! {
                answered = link.follow(node, followed) => answered,
                _ = wanted.changed() => continue,
            };
            match answered {
                Ok(batch) => {
                    backoff.reset();
                    self.take(batch);
                }
                Err(error) => {
                    let delay = backoff.next_delay();
                    tracing::debug!(%error, ?delay, "cannot ask for services, will try again");
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }

    fn followed(&self) -> Followed {
        let mut entries = self.entries();
        entries.retain(|_, entry| entry.followers > 0 || entry.last_used.elapsed() < IDLE_TTL);
        entries.iter().map(|(subject, entry)| (subject.clone(), entry.version)).collect()
    }

    fn take(&self, batch: crate::rpc::node_data::DataBatch) {
        if batch.is_empty() {
            return;
        }
        let mut entries = self.entries();
        for (subject, version, data) in batch {
            if let Some(entry) = entries.get_mut(&subject) {
                entry.version = Some(version);
                entry.data = Some(Arc::new(data));
            }
        }
        drop(entries);
        self.changed.send_modify(|count| *count += 1);
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Subject, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Follows subjects until it is dropped.
pub struct Follower {
    data: Arc<FollowedData>,
    subjects: BTreeSet<Subject>,
}

impl Follower {
    pub fn new(data: Arc<FollowedData>) -> Self {
        Self { data, subjects: BTreeSet::new() }
    }

    pub fn data(&self) -> &Arc<FollowedData> {
        &self.data
    }

    /// Replaces the set of followed subjects.
    pub fn follow(&mut self, subjects: BTreeSet<Subject>) {
        subjects.difference(&self.subjects).for_each(|subject| self.data.add(subject, 1));
        self.subjects.difference(&subjects).for_each(|subject| self.data.release(subject));
        self.subjects = subjects;
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.follow(BTreeSet::new());
    }
}
