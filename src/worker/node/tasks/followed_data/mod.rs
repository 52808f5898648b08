//! Cluster data that this node follows beside its assignments, for templates and name resolution (see `rpc::node_data`).
//!
//! One loop asks the servers for all subjects together. While the servers are unreachable, the last answers remain valid.
//!
//! A kept answer can be older than the allocation that needs it: assignments arrive by another request, and a rejection depends on which
//! allocations the node had. So a [`Follower`] only gets answers to requests that began after its creation.
//!
//! Without the servers, the [`OfflineCache`] supplies responses from before the agent's start, and lookups get the current state of the
//! instances on this node.

mod own_instances;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use self::own_instances::OwnInstances;
use crate::offline::offline_cache::{OfflineCache, TaskCache};
use pannier_model::{AllocId, NodeId};
use pannier_rpc::NodeLink;
use pannier_rpc::node_data::{CatalogueEntry, Data, DataBatch, Followed, Subject};
use pannier_util::backoff::Backoff;
use pannier_util::sync::lock;

const RETRY_BASE: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);

/// A request that the servers answer at once, and the pause after a failed one, are not interrupted for this long. Otherwise no response
/// would arrive while many tasks start.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// How long a subject without followers is kept up to date after its last use.
const IDLE_TTL: Duration = Duration::from_secs(300);

/// How long a task that starts waits for the servers, unless they are already known to be unreachable.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// The followed subjects and their last answers.
#[derive(Default)]
pub struct FollowedData {
    entries: Mutex<BTreeMap<Subject, Entry>>,
    /// The number of the latest request.
    requests: AtomicU64,
    /// Counts subjects that need a response at once.
    wanted: watch::Sender<u64>,
    /// Counts changes of the data.
    changed: watch::Sender<u64>,
    /// Locked after `entries`, if both are needed.
    own: Mutex<OwnInstances>,
    is_offline: watch::Sender<bool>,
    cache: Arc<OfflineCache>,
}

struct Entry {
    followers: usize,
    last_used: Instant,
    version: Option<u64>,
    data: Option<Arc<Data>>,
    /// The result of [`FollowedData::get`], once it is computed.
    lookup: Option<Arc<Data>>,
    /// Whether a lookup has used the subject, so that its responses are cached.
    is_looked_up: bool,
    /// The number of the request that returned `data`.
    answered_by: u64,
    /// A follower needs the response to a request with a higher number.
    needed_after: u64,
}

impl Entry {
    /// The version to send to the servers. `None` makes them answer at once.
    fn known_version(&self) -> Option<u64> {
        self.version.filter(|_| self.answered_by > self.needed_after)
    }
}

impl FollowedData {
    /// The result of a lookup. `None`: nothing is known yet.
    pub fn get(&self, subject: &Subject) -> Option<Arc<Data>> {
        let mut entries = self.entries();
        let entry = entries.get_mut(subject)?;
        entry.last_used = Instant::now();
        if !std::mem::replace(&mut entry.is_looked_up, true)
            && let Some(data) = &entry.data
        {
            self.cache.insert_lookup(subject, data);
        }
        if entry.lookup.is_none() {
            entry.lookup = if self.is_offline() {
                self.own().replace_in(subject, entry.data.clone().or_else(|| self.cache.data(subject)))
            } else {
                entry.data.clone().map(|data| self.own().add_missing(subject, data))
            };
        }
        entry.lookup.clone()
    }

    pub(crate) fn cache(&self) -> &Arc<OfflineCache> {
        &self.cache
    }

    pub(crate) fn is_offline(&self) -> bool {
        *self.is_offline.borrow()
    }

    pub(crate) fn set_offline(&self, is_offline: bool) {
        if self.is_offline.send_if_modified(|current| std::mem::replace(current, is_offline) != is_offline) {
            self.invalidate_lookups();
            // Ends the pause after a failed request.
            self.wanted.send_modify(|count| *count += 1);
        }
    }

    /// Resolves when a task that starts has waited long enough for the servers.
    pub(crate) fn start_timeout(&self) -> impl Future<Output = ()> + use<> {
        let mut is_offline = self.is_offline.subscribe();
        async move {
            let _ = tokio::time::timeout(START_TIMEOUT, is_offline.wait_for(|is_offline| *is_offline)).await;
        }
    }

    /// Replaces the service instances of an allocation on this node.
    pub(crate) fn set_own_instances(&self, allocation: AllocId, instances: Vec<CatalogueEntry>) {
        let has_changed = self.own().set(allocation, instances);
        if has_changed {
            self.invalidate_lookups();
        }
    }

    fn invalidate_lookups(&self) {
        self.entries().values_mut().for_each(|entry| entry.lookup = None);
        self.note_change();
    }

    /// Makes all templates render again. Data from other sources than the servers needs that, too.
    pub(crate) fn note_change(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    /// Signals every change of the data.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// The number of changes so far.
    pub fn responses(&self) -> u64 {
        *self.changed.borrow()
    }

    /// Returns the response, and waits for it if there is none yet. The subject is then followed for some minutes, so that the next call
    /// returns at once.
    pub async fn fetch(&self, subject: &Subject, timeout: Duration) -> Option<Arc<Data>> {
        let mut changes = self.changes();
        self.add(subject, 0, 0);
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

    fn add(&self, subject: &Subject, followers: usize, needed_after: u64) {
        let mut entries = self.entries();
        let last_used = Instant::now();
        if let Some(entry) = entries.get_mut(subject) {
            entry.followers += followers;
            entry.last_used = last_used;
            if needed_after <= entry.needed_after {
                return;
            }
            entry.needed_after = needed_after;
        } else {
            entries.insert(
                subject.clone(),
                Entry { followers, last_used, version: None, data: None, lookup: None, is_looked_up: false, answered_by: 0, needed_after },
            );
        }
        drop(entries);
        self.wanted.send_modify(|count| *count += 1);
    }

    fn release(&self, subject: &Subject) {
        if let Some(entry) = self.entries().get_mut(subject) {
            entry.followers -= 1;
            entry.last_used = Instant::now();
        }
    }

    /// Asks the servers forever.
    pub async fn run(self: Arc<Self>, node: NodeId, link: Arc<dyn NodeLink>) {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        let mut wanted = self.wanted.subscribe();
        self.own().set_node(node);
        loop {
            wanted.mark_unchanged();
            let (request, followed) = self.next_request();
            if followed.is_empty() {
                if wanted.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let is_immediate = followed.iter().any(|(_, version)| version.is_none());
            let answered = tokio::select! {
                answered = link.follow(node, followed) => answered,
                () = changed_after(&mut wanted, if is_immediate { MIN_WAIT } else { Duration::ZERO }) => continue,
            };
            match answered {
                Ok(batch) => {
                    backoff.reset();
                    self.take(request, batch);
                }
                Err(error) => {
                    let delay = backoff.next_delay();
                    tracing::debug!(%error, ?delay, "cannot ask for services, will try again");
                    let _ = tokio::time::timeout(delay, changed_after(&mut wanted, MIN_WAIT)).await;
                }
            }
        }
    }

    /// The number and the subjects of the next request.
    fn next_request(&self) -> (u64, Followed) {
        let mut entries = self.entries();
        let request = self.requests.fetch_add(1, Ordering::SeqCst) + 1;
        entries.retain(|_, entry| entry.followers > 0 || entry.last_used.elapsed() < IDLE_TTL);
        (request, entries.iter().map(|(subject, entry)| (subject.clone(), entry.known_version())).collect())
    }

    fn take(&self, request: u64, batch: DataBatch) {
        if batch.is_empty() {
            return;
        }
        let mut entries = self.entries();
        for (subject, version, data) in batch {
            if let Some(entry) = entries.get_mut(&subject) {
                entry.version = Some(version);
                let data = Arc::new(data);
                if entry.is_looked_up {
                    self.cache.insert_lookup(&subject, &data);
                } else {
                    self.cache.refresh(&subject, &data);
                }
                (entry.data, entry.lookup) = (Some(data), None);
                entry.answered_by = request;
            }
        }
        drop(entries);
        self.changed.send_modify(|count| *count += 1);
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Subject, Entry>> {
        lock(&self.entries)
    }

    fn own(&self) -> MutexGuard<'_, OwnInstances> {
        lock(&self.own)
    }
}

async fn changed_after(wanted: &mut watch::Receiver<u64>, delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let _ = wanted.changed().await;
}

/// Follows subjects until it is dropped.
pub struct Follower {
    data: Arc<FollowedData>,
    subjects: BTreeSet<Subject>,
    /// The number of the latest request when this was created.
    created_after: u64,
    accepts_old: bool,
}

impl Follower {
    pub fn new(data: Arc<FollowedData>) -> Self {
        let created_after = data.requests.load(Ordering::SeqCst);
        Self { data, subjects: BTreeSet::new(), created_after, accepts_old: false }
    }

    /// The last response, unless it is older than this follower.
    pub fn get(&self, subject: &Subject) -> Option<Arc<Data>> {
        let entries = self.data.entries();
        let entry = entries.get(subject);
        let data = if entry.is_some_and(|entry| entry.answered_by > self.created_after) {
            entry?.data.clone()
        } else if self.accepts_old {
            let last = entry.and_then(|entry| entry.data.clone()).or_else(|| self.data.cache.data(subject));
            last.filter(|data| !matches!(**data, Data::Refused(_)))
        } else {
            None
        };
        drop(entries);
        Some(self.data.own().add_missing(subject, data?))
    }

    /// Stores the followed subjects as the data that a task needs to start.
    pub fn store(&self, cache: &TaskCache) {
        // The lock keeps a newer response from arriving in between.
        let entries = self.data.entries();
        let responses = self.subjects.iter().filter_map(|subject| Some((subject, entries.get(subject)?.data.as_ref()?)));
        cache.set_subjects(&self.subjects, responses);
    }

    /// The responses for all followed subjects.
    pub fn all(&self) -> Vec<Arc<Data>> {
        self.subjects.iter().filter_map(|subject| self.get(subject)).collect()
    }

    /// The subjects that have a response, each with it.
    pub fn responses_for(&self, subjects: &BTreeSet<Subject>) -> Vec<(Subject, Arc<Data>)> {
        subjects.iter().filter_map(|subject| Some((subject.clone(), self.get(subject)?))).collect()
    }

    /// Makes [`Self::get`] return older answers too, except rejections. For use while the servers do not respond.
    pub fn accept_old(&mut self) {
        self.accepts_old = true;
    }

    pub fn accepts_old(&self) -> bool {
        self.accepts_old
    }

    pub fn data(&self) -> &Arc<FollowedData> {
        &self.data
    }

    /// Replaces the set of followed subjects.
    pub fn follow(&mut self, subjects: BTreeSet<Subject>) {
        subjects.difference(&self.subjects).for_each(|subject| self.data.add(subject, 1, self.created_after));
        self.subjects.difference(&subjects).for_each(|subject| self.data.release(subject));
        self.subjects = subjects;
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.follow(BTreeSet::new());
    }
}
