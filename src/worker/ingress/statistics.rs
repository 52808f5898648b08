//! Requests, errors and latency of each route.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::failures::{FailureCause, Failures};
use pannier_util::sync::lock;

/// The upper bounds of [`RouteStatistics::latency_counts`].
pub const LATENCY_BOUNDS: [Duration; 12] = {
    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }
    [ms(1), ms(2), ms(5), ms(10), ms(25), ms(50), ms(100), ms(250), ms(500), ms(1_000), ms(2_500), ms(10_000)]
};

/// Counted since the process started, or since the route appeared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteStatistics {
    pub route: String,
    /// For TCP, UDP and passthrough: connections.
    pub requests: u64,
    /// Responses with 4xx, and refused connections.
    pub client_errors: u64,
    /// Responses with 5xx, and connections that no instance took.
    pub server_errors: u64,
    pub retries: u64,
    pub in_flight: u64,
    /// The sum of the times to the head of the response.
    pub latency_sum: Duration,
    /// Responses by latency: one count for each of [`LATENCY_BOUNDS`] (not cumulative), and one for the slower ones.
    pub latency_counts: Vec<u64>,
    /// The requests that have got a status, or whose clients have given up.
    pub decided: u64,
    pub failures: Vec<Failures>,
}

/// What the leader needs to know about a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteLoad {
    pub route: String,
    /// Requests and connections that an instance has, or that wait for one.
    pub in_flight: u32,
    /// How often an admitted request has looked for an instance. It is counted only for routes that scale.
    pub attempts: u64,
    /// Empty unless canaries have a weight of their own.
    pub canaries: Vec<Responses>,
}

/// Counted since the instance was first added to the route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Responses {
    pub instance: String,
    pub total: u64,
    /// Responses with 5xx, and requests that got none.
    pub errors: u64,
}

impl RouteStatistics {
    /// The first of [`LATENCY_BOUNDS`] that this share of the responses met, or the last. `None` without responses.
    pub fn latency_quantile(&self, quantile: f64) -> Option<Duration> {
        let wanted = (self.latency_counts.iter().sum::<u64>() as f64 * quantile).max(1.0);
        let mut seen = 0;
        let index = self.latency_counts.iter().position(|count| {
            seen += count;
            seen as f64 >= wanted
        })?;
        LATENCY_BOUNDS.get(index).or(LATENCY_BOUNDS.last()).copied()
    }
}

#[derive(Default)]
pub(crate) struct Counters {
    pub requests: AtomicU64,
    pub finished: AtomicU64,
    pub retries: AtomicU64,
    pub abandoned: AtomicU64,
    failures: Mutex<Vec<Failures>>,
    client_errors: AtomicU64,
    server_errors: AtomicU64,
    latency_micros: AtomicU64,
    latency_counts: [AtomicU64; LATENCY_BOUNDS.len() + 1],
}

impl Counters {
    pub fn record(&self, status: StatusCode, latency: Duration) {
        if status.is_client_error() {
            self.client_errors.fetch_add(1, Relaxed);
        } else if status.is_server_error() {
            self.server_errors.fetch_add(1, Relaxed);
        }
        self.latency_micros.fetch_add(latency.as_micros() as u64, Relaxed);
        self.latency_counts[LATENCY_BOUNDS.partition_point(|bound| *bound < latency)].fetch_add(1, Relaxed);
    }

    pub fn record_failure(&self, cause: FailureCause, address: Option<SocketAddr>) {
        let mut all = lock(&self.failures);
        match all.iter_mut().find(|failures| failures.cause == cause) {
            Some(failures) => *failures = Failures { cause, count: failures.count + 1, address },
            None => all.push(Failures { cause, count: 1, address }),
        }
    }

    pub fn in_flight(&self) -> u64 {
        let finished = self.finished.load(Relaxed);
        self.requests.load(Relaxed).saturating_sub(finished)
    }

    pub fn read(&self, route: &str) -> RouteStatistics {
        RouteStatistics {
            route: route.to_owned(),
            requests: self.requests.load(Relaxed),
            client_errors: self.client_errors.load(Relaxed),
            server_errors: self.server_errors.load(Relaxed),
            retries: self.retries.load(Relaxed),
            in_flight: self.in_flight(),
            decided: self.latency_counts.iter().chain([&self.abandoned]).map(|count| count.load(Relaxed)).sum(),
            failures: lock(&self.failures).clone(),
            latency_sum: Duration::from_micros(self.latency_micros.load(Relaxed)),
            latency_counts: self.latency_counts.iter().map(|count| count.load(Relaxed)).collect(),
        }
    }
}
