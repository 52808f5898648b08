//! The bookkeeping of one request or tunnel, from its first byte to its last.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use hyper::StatusCode;
use tokio::time::Instant;

use super::access_log::Entry;
use super::connection::Client;
use super::instance::Instance;
use super::route::Route;

pub struct Exchange {
    pub client: Arc<Client>,
    /// The client's address, after `X-Forwarded-For` of a trusted proxy.
    pub address: IpAddr,
    pub route: Option<Arc<Route>>,
    /// Sent to the client, without the head.
    pub bytes: u64,
    /// `None` without an access log.
    pub entry: Option<Box<Entry>>,
    started: Instant,
}

impl Exchange {
    pub fn begin(client: Arc<Client>) -> Self {
        client.activity.begin_request();
        let entry = client.proxy().access_log.load().is_some().then(Box::default);
        Self { address: client.peer.ip(), client, route: None, bytes: 0, entry, started: Instant::now() }
    }

    pub fn set_route(&mut self, route: &Arc<Route>) {
        route.counters.requests.fetch_add(1, Relaxed);
        self.client.activity.idle_timeout.store(route.options.idle_timeout.as_millis() as u64, Relaxed);
        self.route = Some(Arc::clone(route));
    }

    /// A tunnel records the status that a request would have got.
    pub fn record(&mut self, status: StatusCode, instance: Option<&Instance>) {
        if let Some(route) = &self.route {
            route.counters.record(status, self.started.elapsed());
        }
        if let Some(entry) = &mut self.entry {
            (entry.status, entry.instance) = (Some(status.as_u16()), instance.map(|instance| instance.id.clone()));
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.client.activity.end_request();
        if let Some(route) = &self.route {
            route.counters.finished.fetch_add(1, Relaxed);
        }
        if let Some(mut entry) = self.entry.take()
            && let Some(log) = &*self.client.proxy().access_log.load()
        {
            entry.route = self.route.as_ref().map(|route| route.options.id.clone());
            (entry.client, entry.bytes) = (Some(self.address), self.bytes);
            entry.duration_ms = self.started.elapsed().as_micros() as f64 / 1000.0;
            log.write(entry);
        }
    }
}
