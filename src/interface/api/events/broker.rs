//! Passes the changes of the state to the followers of the event stream, and to the history.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::{broadcast, watch};

use super::batch::{Batch, Rendering};
use super::history::History;
use pannier_state::Store;
use pannier_state::store::Publication;
use pannier_util::sync::lock;

/// Largest number of batches that a follower may lag behind.
const FOLLOWER_QUEUE: usize = 1024;
/// Largest size of the batches that the slowest follower has not read: about 400,000 new allocations.
const MAX_UNREAD_BYTES: usize = 256 << 20;

/// A message to a follower.
#[derive(Clone)]
pub enum Delivery {
    Batch(Arc<Slot>),
    /// Changes were lost, or the whole state was replaced. The follower has to start again; the text is the reason.
    Broken(&'static str),
}

/// A batch in the followers' queue, which frees it when all have read it. The broker empties the slot earlier if a follower that does
/// not read would keep too much in memory.
pub struct Slot(Mutex<Option<Arc<Rendering>>>);

impl Slot {
    /// `None` if the follower was too slow.
    pub fn get(&self) -> Option<Arc<Rendering>> {
        lock(&self.0).clone()
    }
}

/// The events for one follower: the kept ones, then the new ones.
pub struct Subscription {
    pub history: VecDeque<Arc<Batch>>,
    pub receiver: broadcast::Receiver<Delivery>,
    /// The newest requested index that is no longer kept.
    pub missing: Option<u64>,
}

/// The slots that some followers have not read, with the sizes of their batches.
#[derive(Default)]
struct Unread {
    slots: VecDeque<(Weak<Slot>, usize)>,
    bytes: usize,
}

impl Unread {
    /// The new slot is never emptied, so that followers also get a batch that is larger than the limit.
    fn push(&mut self, slot: &Arc<Slot>, bytes: usize) {
        self.bytes += bytes;
        while let Some((oldest, size)) = self.slots.front() {
            if let Some(oldest) = oldest.upgrade() {
                if self.bytes <= MAX_UNREAD_BYTES {
                    break;
                }
                *lock(&oldest.0) = None;
            }
            self.bytes -= size;
            self.slots.pop_front();
        }
        self.slots.push_back((Arc::downgrade(slot), bytes));
    }
}

struct Inner {
    history: History,
    unread: Unread,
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
    /// `indexes` is the setting `event_buffer_size`.
    pub fn new(indexes: Option<usize>) -> Self {
        let (sender, _) = broadcast::channel(FOLLOWER_QUEUE);
        Self { inner: Mutex::new(Inner { history: History::new(indexes), unread: Unread::default(), sender }) }
    }

    /// Returns the events from the index `from` on, or from the oldest kept one.
    pub(super) fn subscribe(&self, from: u64) -> Subscription {
        let inner = lock(&self.inner);
        let missing = Some(inner.history.forgotten()).filter(|forgotten| from > 0 && *forgotten >= from);
        Subscription { history: inner.history.since(from), receiver: inner.sender.subscribe(), missing }
    }

    fn publish(&self, publication: &Publication) {
        if publication.replaced {
            return self.break_off("the state was replaced by a snapshot", publication.state.index());
        }
        for batch in publication.changes.iter().filter_map(|changes| Batch::of(&publication.state, changes)).map(Arc::new) {
            let mut inner = lock(&self.inner);
            if inner.sender.receiver_count() > 0 {
                let slot = Arc::new(Slot(Mutex::new(Some(Arc::new(Rendering::new(Arc::clone(&batch)))))));
                inner.unread.push(&slot, batch.bytes());
                // The error means that the last follower has just left.
                let _ = inner.sender.send(Delivery::Batch(slot));
            }
            inner.history.push(batch);
        }
    }

    /// Ends all streams. Events up to `index` are missing.
    fn break_off(&self, reason: &'static str, index: u64) {
        let mut inner = lock(&self.inner);
        inner.history.restart(index);
        let _ = inner.sender.send(Delivery::Broken(reason));
    }
}

/// Adds the changes of the store to the broker until the agent stops. It subscribes when it is called, not when it is first polled.
pub fn run(broker: Arc<EventBroker>, store: &Store, mut stopping: watch::Receiver<bool>) -> impl Future<Output = ()> + Send + 'static {
    let (mut feed, applied) = (store.subscribe(), store.watch_applied());
    // The events before the agent's start are unknown.
    lock(&broker.inner).history.restart(store.load().index());
    async move {
        loop {
            tokio::select! {
                received = feed.recv() => match received {
                    Ok(publication) => broker.publish(&publication),
                    Err(broadcast::error::RecvError::Lagged(_)) => {
                        let index = *applied.borrow();
                        broker.break_off("events were lost", index);
                    }
                    Err(broadcast::error::RecvError::Closed) => return,
                },
                _ = stopping.wait_for(|stopping| *stopping) => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_batches_are_limited_by_their_bytes() {
        let mut unread = Unread::default();
        let mut send = |bytes| {
            let batch = Batch { index: 1, events: Box::new([]), own_bytes: bytes, specifications: Box::new([]) };
            let slot = Arc::new(Slot(Mutex::new(Some(Arc::new(Rendering::new(Arc::new(batch)))))));
            unread.push(&slot, bytes);
            slot
        };
        // All followers have read this one.
        drop(send(MAX_UNREAD_BYTES));
        let slots = [MAX_UNREAD_BYTES / 2, MAX_UNREAD_BYTES / 2, 1].map(&mut send);
        assert_eq!(slots.each_ref().map(|slot| slot.get().is_some()), [false, true, true]);
        assert!(send(2 * MAX_UNREAD_BYTES).get().is_some());
    }
}
