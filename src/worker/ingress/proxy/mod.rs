//! The data plane. A request passes these modules in order:
//!
//! ```text
//! ports -> connection (PROXY protocol, TLS) -> serve (hyper, time-outs) -> request (router, route, auth) -> upstream (balance, instance)
//!                  \-> tunnel (TCP, passthrough)
//! ```

mod access_log;
mod auth;
mod balance;
mod batch;
mod body;
mod certificates;
mod compress;
mod connection;
mod delivery;
mod demand;
mod drain;
mod exchange;
mod headers;
mod instance;
mod instance_tls;
mod limits;
mod outage;
mod page;
mod password;
mod ports;
mod rate_limit;
mod read_ahead;
mod replay;
mod request;
mod rewrite;
mod route;
mod router;
mod serve;
mod socket;
mod sticky;
mod tunnel;
mod udp;
mod upstream;
mod vacancy;
mod workers;

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::ServerConfig;
use tokio::sync::Notify;

use crate::change::Changed;
use crate::error::Problem;
use crate::messages::Configuration;
use crate::statistics::{RouteLoad, RouteStatistics};
use access_log::AccessLog;
use drain::Withdrawn;
pub use limits::Limits;
use pannier_util::sync::lock;
pub use ports::Ports;
use router::Router;
use vacancy::Vacancies;
use workers::PerWorker;
pub use workers::Workers;

/// The least time between two searches for idle connections.
const EVICTION_PAUSE: Duration = Duration::from_millis(100);

const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// What all connections share.
pub struct Proxy {
    limits: Limits,
    workers: Workers,
    pub(crate) router: ArcSwap<Router>,
    vacancies: Vacancies,
    /// The settings of TLS, without a certificate.
    tls: ServerConfig,
    withdrawn: Mutex<Vec<Arc<Withdrawn>>>,
    access_log: ArcSwapOption<AccessLog>,
    connections: AtomicUsize,
    /// Notified when the last connection of a draining proxy ends.
    emptied: Notify,
    is_draining: AtomicBool,
    /// Wakes all connections: the proxy has begun to drain, or else it is short of file descriptors.
    alarm: PerWorker<Notify>,
    evicted_at: Mutex<Instant>,
    /// Notified when a route that scales gets its first waiting request.
    first_waiter: Notify,
}

/// Counts as one connection.
struct Slot(Arc<Proxy>);

impl Proxy {
    pub fn new(limits: Limits, workers: Workers) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            limits,
            workers,
            router: ArcSwap::default(),
            vacancies: Vacancies::default(),
            tls: certificates::base_config().map_err(io::Error::other)?,
            withdrawn: Mutex::default(),
            access_log: ArcSwapOption::empty(),
            connections: AtomicUsize::new(0),
            emptied: Notify::new(),
            is_draining: AtomicBool::new(false),
            alarm: PerWorker::default(),
            evicted_at: Mutex::new(Instant::now()),
            first_waiter: Notify::new(),
        }))
    }

    /// Swaps the table. Connections and requests in flight are not affected. The former table has all routes but the `changed` ones.
    pub fn apply(&self, configuration: &Configuration, changed: Changed) -> Vec<Problem> {
        let former = self.router.load_full();
        let difference = former.difference(&configuration.table, changed);
        let before: Vec<_> = difference.replaced.iter().flat_map(|route| Withdrawn::all_of(&route.balancer)).collect();
        let (router, problems) = Router::new(configuration, &difference, &former, &self.tls);
        let router = Arc::new(router);
        self.vacancies.note(&difference.replaced, &router);
        self.router.store(Arc::clone(&router));
        self.vacancies.table_has_changed();
        router.retire(&difference.replaced);
        lock(&self.withdrawn).extend(before.into_iter().filter(|former| former.instance.is_withdrawn()));
        problems
    }

    pub async fn wait_until_idle(&self, id: &str) {
        let mut instances = lock(&self.withdrawn).clone();
        if self.is_draining() {
            instances.extend(self.router.load().routes().flat_map(|route| Withdrawn::all_of(&route.balancer)));
        }
        instances.retain(|withdrawn| withdrawn.instance.id == id);
        drain::wait(&instances, self.limits.stream_grace).await;
    }

    pub fn statistics(&self) -> Vec<RouteStatistics> {
        self.router.load().routes().map(|route| route.counters.read(&route.options.id)).collect()
    }

    pub async fn loads(&self) -> Vec<RouteLoad> {
        let _ = tokio::time::timeout(LOAD_INTERVAL, self.first_waiter.notified()).await;
        let mut loads: Vec<_> = self.router.load().routes().filter_map(|route| route.balancer.load(&route.options.id)).collect();
        loads.sort_by(|one, other| one.route.cmp(&other.route));
        loads
    }

    /// Returns when the former file has all its lines.
    pub fn set_access_log(&self, file: Option<File>) -> io::Result<()> {
        self.access_log.store(file.map(AccessLog::start).transpose()?.map(Arc::new));
        Ok(())
    }

    /// Frees what has not been used for a while.
    pub fn sweep(&self) {
        lock(&self.withdrawn).retain(|withdrawn| withdrawn.instance.in_flight() > 0);
        self.router.load().routes().for_each(|route| route.sweep());
    }

    /// Asks clients to close their connections after the next response.
    pub fn drain(&self) {
        self.is_draining.store(true, SeqCst);
        self.raise_alarm();
    }

    pub fn is_draining(&self) -> bool {
        self.is_draining.load(SeqCst)
    }

    /// Returns when a draining proxy has no connection.
    pub async fn drained(&self) {
        loop {
            let emptied = self.emptied.notified();
            if self.connections.load(SeqCst) == 0 {
                return;
            }
            emptied.await;
        }
    }

    pub fn evict_idle_connections(&self) {
        let mut evicted_at = lock(&self.evicted_at);
        if evicted_at.elapsed() >= EVICTION_PAUSE {
            *evicted_at = Instant::now();
            self.raise_alarm();
        }
    }

    fn raise_alarm(&self) {
        self.alarm.all().for_each(Notify::notify_waiters);
    }

    fn take_slot(self: &Arc<Self>) -> Option<Slot> {
        let slot = Slot(Arc::clone(self));
        (self.connections.fetch_add(1, SeqCst) < self.limits.connections).then_some(slot)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if self.0.connections.fetch_sub(1, SeqCst) == 1 && self.0.is_draining() {
            self.0.emptied.notify_waiters();
        }
    }
}
