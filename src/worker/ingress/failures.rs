//! Why requests fail, and when the failures of a route are more than a moment's trouble.
//!
//! A request has failed if it gets a 5xx status, its response breaks off, or its client gives up after a second or more. A TCP or UDP
//! connection has failed if no instance takes it. A route is listed after two failures. Errors of instances count from 1 % of the requests,
//! and clients that give up from 20 %. An alert needs 5 %, and three failures unless all requests have failed.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::statistics::RouteStatistics;

/// The time between two calls of [`FailureWindow::observe`].
pub const FAILURE_INTERVAL: Duration = Duration::from_secs(5);

/// Only intervals with requests are kept. So the window is a minute on a busy route, and longer on a quiet one.
const SAMPLES: usize = 12;

/// Failures must span this long.
const LASTING: Duration = Duration::from_secs(10);

/// A route that has begun to fail this often within [`RECOVERY_WITHOUT_PROOF`] is unstable. Others recover with the first interval without
/// a failure.
const UNSTABLE_ONSETS: usize = 3;

/// An unstable route has recovered this long after its last failure.
const RECOVERY: Duration = Duration::from_secs(60);

/// The time to recover if no request has succeeded since. A quiet site is not repaired just because nobody visits it.
const RECOVERY_WITHOUT_PROOF: Duration = Duration::from_secs(600);

/// A route has recovered earlier after so many successes that this number of failures was to be expected among them.
const MISSING_FAILURES: u64 = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureCause {
    /// The proxy has not admitted the request.
    #[default]
    Refused,
    ForwardAuth,
    NoInstance,
    Unreachable,
    NoResponse,
    /// The client has stopped waiting for the instance's response.
    Abandoned,
    ServerError,
    BrokenResponse,
    /// The instance has answered a TLS handshake with something else.
    NotTls,
    Handshake,
    ClientCertificate,
}

/// The requests that have failed for one cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub cause: FailureCause,
    pub count: u64,
    /// The instance of the last one.
    pub address: Option<SocketAddr>,
}

/// The recent requests of a route that keeps failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingRoute {
    pub requests: u64,
    pub failures: u64,
    /// The most frequent cause in the last interval with failures.
    pub main: Failures,
}

/// The recent requests of one route.
#[derive(Default)]
pub struct FailureWindow {
    last: RouteStatistics,
    samples: VecDeque<Sample>,
    /// Whether the route has changed since its last request.
    may_be_repaired: bool,
    is_failing: bool,
    /// How long ago the route began to fail, for each recent time.
    onsets: Vec<Duration>,
}

struct Sample {
    age: Duration,
    requests: u64,
    causes: Vec<Failures>,
}

impl FailureCause {
    /// `instance`: such as `the instance 0a1b2c3d`.
    pub fn describe(self, instance: &str) -> String {
        match self {
            Self::Refused => "the ingress has too many requests in flight, or the route has an invalid option".to_owned(),
            Self::ForwardAuth => "the service of `forward_auth` fails".to_owned(),
            Self::NoInstance => "no instance is ready".to_owned(),
            Self::Unreachable => format!("the ingress cannot connect to {instance}"),
            Self::NoResponse => format!("{instance} does not respond"),
            Self::Abandoned => format!("{instance} does not respond before the clients give up"),
            Self::ServerError => format!("{instance} answers with 5xx"),
            Self::BrokenResponse => format!("{instance} breaks off its responses"),
            Self::NotTls => format!("{instance} does not speak TLS: give the route the protocol http, or the port that has TLS"),
            Self::Handshake => format!(
                "TLS with {instance} fails: it must offer TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20, accept the host of the \
                 request or no name, and need no client certificate"
            ),
            Self::ClientCertificate => format!("{instance} demands a client certificate: turn that off, or use the protocol passthrough"),
        }
    }

    /// The share, in per cent, that a working site may have. Visitors also leave slow pages and long polls.
    fn usual_percent(self) -> u64 {
        match self {
            Self::Abandoned => 20,
            Self::ServerError | Self::NoResponse | Self::BrokenResponse => 1,
            Self::Refused | Self::ForwardAuth | Self::NoInstance | Self::Unreachable => 0,
            Self::NotTls | Self::Handshake | Self::ClientCertificate => 0,
        }
    }
}

impl FailureWindow {
    /// For a route that has had these requests at an unknown time.
    pub fn after(last: RouteStatistics) -> Self {
        Self { last, ..Self::default() }
    }

    /// The route has other instances or options.
    pub fn note_change(&mut self) {
        self.may_be_repaired = true;
    }

    /// Takes the route's current counters.
    pub fn observe(&mut self, current: &RouteStatistics) -> Option<FailingRoute> {
        let last = std::mem::replace(&mut self.last, current.clone());
        // A new proxy counts from 0.
        let last = if current.requests < last.requests { RouteStatistics::default() } else { last };
        let new =
            |failures: &Failures| Failures { count: failures.count.saturating_sub(count(&last.failures, failures.cause)), ..*failures };
        let causes: Vec<Failures> = current.failures.iter().map(new).filter(|failures| failures.count > 0).collect();
        let requests = current.decided.saturating_sub(last.decided).max(causes.iter().map(|failures| failures.count).sum());
        self.samples.iter_mut().for_each(|sample| sample.age += FAILURE_INTERVAL);
        self.samples.retain(|sample| sample.age < RECOVERY_WITHOUT_PROOF);
        if requests > 0 {
            self.may_be_repaired = false;
            self.samples.truncate(SAMPLES - 1);
            self.samples.push_front(Sample { age: Duration::ZERO, requests, causes });
        }
        self.onsets.iter_mut().for_each(|age| *age += FAILURE_INTERVAL);
        self.onsets.retain(|age| *age < RECOVERY_WITHOUT_PROOF);
        let verdict = self.judge();
        if verdict.is_some() && !self.is_failing {
            self.onsets.push(Duration::ZERO);
        }
        self.is_failing = verdict.is_some();
        verdict
    }

    fn judge(&self) -> Option<FailingRoute> {
        let requests_in = |range: std::ops::Range<usize>| self.samples.range(range).map(|sample| sample.requests).sum::<u64>();
        // The successes before the first failure would hide an outage that has driven the visitors away.
        let end = self.samples.iter().rposition(|sample| !sample.causes.is_empty())? + 1;
        let requests = requests_in(0..end);
        let is_unusual = |failures: &&Failures| {
            let total: u64 = self.samples.iter().map(|sample| count(&sample.causes, failures.cause)).sum();
            total * 100 >= requests * failures.cause.usual_percent()
        };
        let failed = |sample: &Sample| sample.causes.iter().filter(is_unusual).map(|failures| failures.count).sum::<u64>();
        let position = self.samples.iter().position(|sample| failed(sample) > 0)?;
        let (first, last) = (self.samples.iter().rfind(|sample| failed(sample) > 0)?, &self.samples[position]);
        let (failures, successes) = (self.samples.iter().map(failed).sum::<u64>(), requests_in(0..position));
        let is_down = position == 0 && failed(last) == last.requests && !self.may_be_repaired;
        let has_lasted = failures > 1 && first.age >= LASTING + if position == 0 { Duration::ZERO } else { last.age };
        let is_proven = last.age >= LASTING && successes.saturating_mul(failures) >= MISSING_FAILURES * (requests - successes);
        let recovery = if self.onsets.len() < UNSTABLE_ONSETS { FAILURE_INTERVAL } else { RECOVERY };
        let has_recovered = is_proven || (last.age >= recovery && !is_down);
        let main = *last.causes.iter().filter(is_unusual).max_by_key(|failures| failures.count)?;
        (has_lasted && !has_recovered).then_some(FailingRoute { requests, failures, main })
    }
}

fn count(causes: &[Failures], cause: FailureCause) -> u64 {
    causes.iter().find(|failures| failures.cause == cause).map_or(0, |failures| failures.count)
}

#[cfg(test)]
mod tests {
    use super::FailureCause::{Abandoned, ServerError, Unreachable};
    use super::*;

    /// Each character is an interval: `x` has `failed` failures among `requests`, `m` has one, `o` has none, `.` has no request, and `c`
    /// changes the route. The result has a `!` for each interval after which the route is failing.
    fn verdicts(cause: FailureCause, failed: u64, requests: u64, intervals: &str) -> String {
        let mut window = FailureWindow::default();
        let mut counters = RouteStatistics { failures: vec![Failures { cause, count: 0, address: None }], ..RouteStatistics::default() };
        let verdict = |interval| {
            counters.decided += if matches!(interval, 'x' | 'm' | 'o') { requests } else { 0 };
            counters.failures[0].count += if interval == 'x' { failed } else { u64::from(interval == 'm') };
            if interval == 'c' {
                window.note_change();
            }
            if window.observe(&counters).is_some() { '!' } else { '-' }
        };
        intervals.chars().map(verdict).collect()
    }

    #[test]
    fn a_busy_route_fails_and_recovers_within_seconds() {
        assert_eq!(verdicts(ServerError, 45, 100, "oxxxxooo"), "---!!---");
        assert_eq!(verdicts(Unreachable, 1, 1_000, "xxxx"), "--!!");
        assert_eq!(verdicts(Abandoned, 50, 100, "xxxx"), "--!!");
    }

    #[test]
    fn short_and_usual_failures_are_no_condition() {
        assert_eq!(verdicts(Unreachable, 100, 100, "oxxooo"), "------");
        assert_eq!(verdicts(ServerError, 1, 1, "x....."), "------");
        assert_eq!(verdicts(ServerError, 1, 1_000, "xxxxxx"), "------");
        assert_eq!(verdicts(Abandoned, 10, 100, "xxxxxx"), "------");
    }

    #[test]
    fn an_outage_ends_with_the_first_interval_without_a_failure() {
        assert_eq!(verdicts(Unreachable, 2, 2, "omxxxxmoo"), "---!!!!--");
        assert_eq!(verdicts(Unreachable, 2, 2, "omxxxxm.."), "---!!!!--");
        assert_eq!(verdicts(Unreachable, 2, 2, "oxxxx.c.."), "---!!!---");
    }

    #[test]
    fn only_an_unstable_route_stays_failing_for_a_minute() {
        assert_eq!(verdicts(Unreachable, 2, 2, "mooo....mmooo"), "--------!!---");
        assert_eq!(verdicts(Unreachable, 2, 2, "xxxoxoxo............"), "--!-!-!!!!!!!!!!!!--");
        assert_eq!(verdicts(Unreachable, 2, 2, "m.m.m.m............"), "--!-!-!!!!!!!!!!!!-");
        let crash_loop = verdicts(Unreachable, 2, 2, &"xxxxoooooo".repeat(4));
        assert_eq!(crash_loop, "--!!------!!!!------!!!!!!!!--!!!!!!!!--");
    }

    #[test]
    fn a_quiet_route_fails_until_a_success_or_a_change() {
        assert_eq!(verdicts(ServerError, 1, 1, "x...o...x...o...x"), "--------!!!!----!");
        for end in ['o', 'c'] {
            assert_eq!(verdicts(ServerError, 1, 1, &format!("x...x..............{end}")), "----!!!!!!!!!!!!!!!-");
        }
    }
}
