//! Waits for the requests of withdrawn instances.
//!
//! A stream is a response that has begun, an upgraded connection, or a connection of TCP or UDP. It may never end. If the route has no
//! other instance, new visitors wait until this one has stopped and started again, so the proxy closes its streams after a few seconds.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::balance::Balancer;
use super::instance::{Instance, Lease};
use pannier_util::sync::lock;

/// How often a drain examines whether visitors have to wait for it.
const INTERVAL: Duration = Duration::from_millis(100);

/// The streams of one instance.
#[derive(Default)]
pub struct Streams {
    count: AtomicU32,
    are_closed: AtomicBool,
    closing: Notify,
}

/// A request in flight that counts as a stream.
pub struct StreamLease(Lease);

/// An instance of an earlier table that requests may still use.
pub struct Withdrawn {
    pub instance: Arc<Instance>,
    /// The balancer of its former route.
    balancer: Arc<Balancer>,
    /// Since when only its streams keep the route from getting an instance. The agent repeats its wait with each table.
    blocks_since: Mutex<Option<Instant>>,
}

impl Streams {
    pub fn are_closed(&self) -> bool {
        self.are_closed.load(SeqCst)
    }

    /// Returns when the streams must end.
    pub async fn closed(&self) {
        let closing = self.closing.notified();
        if !self.are_closed() {
            closing.await;
        }
    }

    fn close(&self) {
        self.are_closed.store(true, SeqCst);
        self.closing.notify_waiters();
    }
}

impl StreamLease {
    pub fn new(lease: Lease) -> Self {
        lease.streams.count.fetch_add(1, SeqCst);
        Self(lease)
    }

    /// Like [`Streams::closed`], but the future does not borrow the lease.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let instance = Arc::clone(&self.0.0);
        async move { instance.streams.closed().await }
    }
}

impl Deref for StreamLease {
    type Target = Instance;

    fn deref(&self) -> &Instance {
        &self.0
    }
}

impl Drop for StreamLease {
    fn drop(&mut self) {
        self.streams.count.fetch_sub(1, SeqCst);
    }
}

impl Withdrawn {
    pub fn all_of(balancer: &Arc<Balancer>) -> impl Iterator<Item = Arc<Self>> + use<> {
        let balancer = Arc::clone(balancer);
        let instances = balancer.instances().into_iter();
        instances.map(move |instance| Arc::new(Self { instance, balancer: Arc::clone(&balancer), blocks_since: Mutex::default() }))
    }

    /// Closes the streams if they have blocked the route for `grace`. A request that still waits for its response is never cut short.
    fn limit_streams(&self, grace: Duration) {
        let streams = &self.instance.streams;
        let has_only_streams = streams.count.load(SeqCst) >= self.instance.in_flight();
        let mut since = lock(&self.blocks_since);
        if !has_only_streams || !self.balancer.awaits_instance() {
            *since = None;
        } else if since.get_or_insert_with(Instant::now).elapsed() >= grace {
            streams.close();
        }
    }
}

/// Returns when each instance is idle, or its streams were closed. A client that does not read keeps a closed stream in flight.
pub async fn wait(all: &[Arc<Withdrawn>], grace: Duration) {
    for Withdrawn { instance, .. } in all.iter().map(Arc::as_ref) {
        while !instance.streams.are_closed() && timeout(INTERVAL, instance.idle()).await.is_err() {
            all.iter().for_each(|withdrawn| withdrawn.limit_streams(grace));
        }
    }
}
