//! Compares this machine's clock with those of the servers.
//!
//! A wrong clock makes every certificate look invalid, so the comparison cannot verify the server. Its result therefore only selects
//! messages and retry intervals: it never makes a certificate or a token valid.

use std::time::{Duration, Instant, UNIX_EPOCH};

use futures_util::future::join_all;
use hyper::header::DATE;
use hyper::{Request, Uri};

use pannier_rpc::Channel;
use pannier_tls::{ClockComparison, TimeSource, unverified_client_config};
use pannier_util::clock::{SteadyClock, Timestamp};

const TIMEOUT: Duration = Duration::from_secs(3);

/// How often the log repeats that the clock is wrong.
const REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// Reads the clock of the server at an RPC address from the `Date` header, which every release sends. `None` without a response.
pub async fn compare_with(address: &str) -> Option<ClockComparison> {
    let channel = Channel::anonymous(address, unverified_client_config().ok()?);
    let mut request = Request::new(pannier_rpc::empty());
    *request.uri_mut() = Uri::from_static("/");
    let response = tokio::time::timeout(TIMEOUT, channel.send(request)).await.ok()?.ok()?;
    let date = httpdate::parse_http_date(response.headers().get(DATE)?.to_str().ok()?).ok()?;
    let other = Timestamp(0) + date.duration_since(UNIX_EPOCH).ok()?;
    Some(ClockComparison { own: Timestamp::now(), other, source: TimeSource::Server })
}

/// The comparison with the server whose clock is closest: a single server with a wrong clock must not put this machine in doubt.
pub async fn compare_with_closest(addresses: &[String]) -> Option<ClockComparison> {
    let comparisons = join_all(addresses.iter().map(|address| compare_with(address))).await;
    comparisons.into_iter().flatten().min_by_key(ClockComparison::difference)
}

/// The result of a check of the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockStatus {
    Right,
    Wrong,
    /// No server responded.
    Unknown,
}

/// Reports in the log when the clock is wrong, and when it is right again.
pub struct ClockMonitor {
    status: ClockStatus,
    /// Started at the last comparison. The wall clock departs from it when it is set.
    reference: SteadyClock,
    reported_at: Option<Instant>,
}

impl ClockMonitor {
    pub fn new() -> Self {
        Self { status: ClockStatus::Unknown, reference: SteadyClock::start(), reported_at: None }
    }

    /// Checks the clock against `servers`, or else against the start of this machine's certificate. Sends nothing while the agent is
    /// connected and a right clock has not been set since the last comparison.
    pub async fn check(&mut self, servers: &[String], is_connected: bool, not_before: Timestamp) -> ClockStatus {
        let was_set = ClockComparison { own: Timestamp::now(), other: self.reference.now(), source: TimeSource::Server }.is_significant();
        if is_connected && self.status == ClockStatus::Right && !was_set {
            return self.status;
        }
        self.reference = SteadyClock::start();
        let comparison = compare_with_closest(servers).await;
        self.status = match comparison.or_else(|| ClockComparison::of_own_certificate(not_before, Timestamp::now())) {
            Some(comparison) if comparison.is_significant() => {
                if was_set || self.reported_at.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) {
                    tracing::warn!("{comparison}");
                    self.reported_at = Some(Instant::now());
                }
                ClockStatus::Wrong
            }
            Some(_) => {
                if self.reported_at.take().is_some() {
                    tracing::info!("this machine's clock agrees with the server's again");
                }
                ClockStatus::Right
            }
            None => ClockStatus::Unknown,
        };
        self.status
    }
}
