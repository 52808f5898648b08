//! The bookkeeping of one request or tunnel, from its first byte to its last.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::StatusCode;
use tokio::time::Instant;

use super::access_log::Entry;
use super::connection::Client;
use super::instance::{Instance, Target};
use super::route::Route;
use crate::failures::FailureCause;
use pannier_util::sync::lock;

/// A request whose client leaves after this time has failed. It is just below the shortest usual time-out.
const ABANDONED_AFTER: Duration = Duration::from_millis(900);

/// How far a request has come: the cause and the instance if it fails now.
#[derive(Default)]
pub struct Stage(Mutex<(FailureCause, Option<SocketAddr>)>);

impl Stage {
    pub fn set(&self, cause: FailureCause, instance: Option<&Instance>) {
        let address = instance.and_then(|instance| match instance.target {
            Target::Address(address) => Some(address),
            Target::Name(..) => None,
        });
        *lock(&self.0) = (cause, address);
    }

    fn cause(&self) -> FailureCause {
        lock(&self.0).0
    }
}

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
    pub stage: Stage,
    has_status: bool,
}

impl Exchange {
    pub fn begin(client: Arc<Client>) -> Self {
        client.activity.begin_request();
        let entry = client.proxy().access_log.load().is_some().then(Box::default);
        Self {
            address: client.peer.ip(),
            client,
            route: None,
            bytes: 0,
            entry,
            started: Instant::now(),
            stage: Stage::default(),
            has_status: false,
        }
    }

    pub fn set_route(&mut self, route: &Arc<Route>) {
        route.counters.requests.fetch_add(1, Relaxed);
        self.client.activity.idle_timeout.store(route.options.idle_timeout.as_millis() as u64, Relaxed);
        self.route = Some(Arc::clone(route));
    }

    pub fn record_failure(&self, cause: FailureCause) {
        if let Some(route) = &self.route {
            route.counters.record_failure(cause, lock(&self.stage.0).1);
        }
    }

    /// Most clients give up long before the proxy does, and never get a status.
    fn record_abandonment(&self, route: &Route) {
        let cause = match self.stage.cause() {
            // The proxy was waiting for the client.
            FailureCause::Refused => return,
            FailureCause::NoResponse => FailureCause::Abandoned,
            cause => cause,
        };
        route.counters.abandoned.fetch_add(1, Relaxed);
        self.record_failure(cause);
    }

    /// A tunnel records the status that a request would have got.
    pub fn record(&mut self, status: StatusCode, instance: Option<&Instance>) {
        if let Some(route) = &self.route {
            route.counters.record(status, self.started.elapsed());
        }
        self.has_status = true;
        if status.is_server_error() {
            self.record_failure(match self.stage.cause() {
                FailureCause::NoResponse if instance.is_some() => FailureCause::ServerError,
                cause => cause,
            });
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
            if !self.has_status && self.started.elapsed() >= ABANDONED_AFTER {
                self.record_abandonment(route);
            }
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
