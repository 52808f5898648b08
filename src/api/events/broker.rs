//! Passes the changes of the state to the followers of the event stream. Keeps the newest ones, so that a follower can start in the past.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use tokio::sync::{broadcast, watch};

use super::event::{self, Event};
use pannier_state::changes::Changes;
use pannier_state::store::Publication;
use pannier_state::{State, Store};

/// Default number of indexes whose events are kept: some minutes of a busy cluster.
const MAX_INDEXES: usize = 10_000;
/// Largest number of changes in the kept batches. Each change keeps some kilobytes of an older state in memory.
const MAX_CHANGES: usize = 20_000;
/// Largest number of batches that a follower may lag behind.
const FOLLOWER_QUEUE: usize = 1024;
/// Largest number of changes in the batches that the slowest follower has not read.
const MAX_UNREAD_CHANGES: usize = 500_000;

/// The events of one index. They are created when the first follower reads them, so changes without followers cost nothing.
pub struct Batch {
    pub index: u64,
    publication: Publication,
    /// Position of this batch in the publication.
    position: usize,
    events: OnceLock<Vec<Event>>,
}

impl Batch {
    fn changes(&self) -> &Changes {
        &self.publication.changes[self.position]
    }

    fn state(&self) -> &State {
        &self.publication.state
    }

    /// The number of changes that the batch keeps in memory.
    fn size(&self) -> usize {
        self.changes().changes.len()
    }

    pub fn events(&self) -> &[Event] {
        self.events.get_or_init(|| event::of_changes(self.state(), self.changes()))
    }
}

/// A message to a follower.
#[derive(Clone)]
pub enum Delivery {
    /// Weak, because a follower that does not read must not keep gigabytes in memory. The batch is gone if the follower is too slow.
    Batch(Weak<Batch>),
    /// Changes were lost, or the whole state was replaced. The follower has to start again; the text is the reason.
    Broken(&'static str),
}

/// The events for one follower: the kept ones, then the new ones.
pub struct Subscription {
    pub history: VecDeque<Arc<Batch>>,
    pub receiver: broadcast::Receiver<Delivery>,
    /// The newest requested index that is no longer kept.
    pub missing: Option<u64>,
}

/// Batches and the number of all their changes.
#[derive(Default)]
struct Queue {
    batches: VecDeque<Arc<Batch>>,
    changes: usize,
}

impl Queue {
    fn push(&mut self, batch: Arc<Batch>) {
        self.changes += batch.size();
        self.batches.push_back(batch);
    }

    /// Removes the oldest batches until at most `most` batches with at most `changes` changes are left. The newest batch always stays.
    /// Returns the index of the last batch that was removed.
    fn trim(&mut self, most: usize, changes: usize) -> Option<u64> {
        let mut forgotten = None;
        while self.batches.len() > most || (self.batches.len() > 1 && self.changes > changes) {
            let Some(batch) = self.batches.pop_front() else { break };
            self.changes -= batch.size();
            forgotten = Some(batch.index);
        }
        forgotten
    }
}

struct Inner {
    /// Largest number of kept indexes.
    most: usize,
    kept: Queue,
    /// Events up to this index may be missing.
    forgotten: u64,
    /// Batches that some followers have not read.
    unread: Queue,
    sender: broadcast::Sender<Delivery>,
}

/// Keeps events and sends them to the followers. [`run`] adds them.
pub struct EventBroker {
    inner: Mutex<Inner>,
}

impl Default for EventBroker {
    fn default() -> Self {
        Self::new(None)
    }
}

impl EventBroker {
    /// Keeps the events of `most` indexes (`event_buffer_size`).
    pub fn new(most: Option<usize>) -> Self {
        let (sender, _) = broadcast::channel(FOLLOWER_QUEUE);
        let (kept, unread) = (Queue::default(), Queue::default());
        Self { inner: Mutex::new(Inner { most: most.unwrap_or(MAX_INDEXES), kept, forgotten: 0, unread, sender }) }
    }

    /// Returns the events from the index `from` on, or from the oldest kept one.
    pub fn subscribe(&self, from: u64) -> Subscription {
        let inner = self.lock();
        let history = inner.kept.batches.iter().filter(|batch| batch.index >= from).cloned().collect();
        let missing = Some(inner.forgotten).filter(|forgotten| from > 0 && *forgotten >= from);
        Subscription { history, receiver: inner.sender.subscribe(), missing }
    }

    /// The events before the agent's start are unknown.
    fn begin(&self, index: u64) {
        self.lock().forgotten = index;
    }

    fn publish(&self, publication: &Publication) {
        let mut inner = self.lock();
        if publication.replaced {
            inner.break_off("the state was replaced by a snapshot");
            inner.forgotten = publication.state.index();
            return;
        }
        for (position, changes) in publication.changes.iter().enumerate().filter(|(_, changes)| !changes.changes.is_empty()) {
            let batch = Arc::new(Batch { index: changes.index, publication: publication.clone(), position, events: OnceLock::new() });
            inner.kept.push(Arc::clone(&batch));
            let most = inner.most;
            if let Some(index) = inner.kept.trim(most, MAX_CHANGES) {
                inner.forgotten = index;
            }
            // The error means that there are no followers.
            let _ = inner.sender.send(Delivery::Batch(Arc::downgrade(&batch)));
            inner.unread.push(batch);
            let lag = inner.sender.len();
            inner.unread.trim(lag, MAX_UNREAD_CHANGES);
        }
    }

    fn break_off(&self, reason: &'static str) {
        self.lock().break_off(reason);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn break_off(&mut self, reason: &'static str) {
        self.forgotten = self.kept.batches.back().map_or(self.forgotten, |newest| newest.index);
        self.kept = Queue::default();
        let _ = self.sender.send(Delivery::Broken(reason));
    }
}

/// Adds the changes of the store to the broker until the agent stops. It subscribes when it is called, not when it is first polled.
pub fn run(broker: Arc<EventBroker>, store: &Store, mut stopping: watch::Receiver<bool>) -> impl Future<Output = ()> + Send + 'static {
    let mut feed = store.subscribe();
    broker.begin(store.load().index());
    async move {
        loop {
            tokio::select! {
                received = feed.recv() => match received {
                    Ok(publication) => broker.publish(&publication),
                    Err(broadcast::error::RecvError::Lagged(_)) => broker.break_off("events were lost"),
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                _ = stopping.wait_for(|stopping| *stopping) => return,
            }
        }
    }
}
