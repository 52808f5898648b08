//! Describes a wrong clock. TLS reports it only as a certificate that is not valid, with times in Unix seconds.

use std::fmt;
use std::io;
use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use super::{CLOCK_SKEW, VALIDITY};
use pannier_util::clock::Timestamp;

/// This machine's clock, compared with another source of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockComparison {
    pub own: Timestamp,
    pub other: Timestamp,
    pub source: TimeSource,
}

/// Where [`ClockComparison::other`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeSource {
    /// A server's clock.
    Server,
    /// The time at which a server's certificate was issued. Servers renew it every day.
    ServerCertificate,
    /// The time at which this machine's certificate was issued. The real time can only be later.
    OwnCertificate,
}

impl ClockComparison {
    /// The comparison that explains a failed handshake with a server. `None` if the handshake failed for another reason.
    pub fn of_handshake(error: &io::Error) -> Option<Self> {
        let rustls::Error::InvalidCertificate(problem) = error.get_ref()?.downcast_ref()? else { return None };
        let timestamp = |time: &UnixTime| Timestamp(0) + Duration::from_secs(time.as_secs());
        let (own, other) = match problem {
            CertificateError::NotValidYetContext { time, not_before } => (timestamp(time), timestamp(not_before) + CLOCK_SKEW),
            CertificateError::ExpiredContext { time, not_after } => (timestamp(time), timestamp(not_after) - VALIDITY),
            _ => return None,
        };
        Some(Self { own, other, source: TimeSource::ServerCertificate })
    }

    /// Detects a clock that is behind without asking a server. `None` if this machine's certificate is valid or has expired.
    pub fn of_own_certificate(not_before: Timestamp, now: Timestamp) -> Option<Self> {
        (now < not_before).then(|| Self { own: now, other: not_before + CLOCK_SKEW, source: TimeSource::OwnCertificate })
    }

    pub fn difference(&self) -> Duration {
        self.own.since(self.other).max(self.other.since(self.own))
    }

    /// Whether the difference is too large for network delays and normal drift.
    pub fn is_significant(&self) -> bool {
        self.difference() >= Duration::from_secs(120)
    }
}

impl fmt::Display for ClockComparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let difference = rounded(self.difference());
        let direction = if self.own < self.other { "behind" } else { "ahead" };
        let [own, other] = [self.own, self.other].map(|time| Timestamp(time.seconds().saturating_mul(1_000_000_000)));
        let (precision, reference, evidence) = match self.source {
            TimeSource::Server => ("", "the server's", "the server's shows"),
            TimeSource::ServerCertificate => ("about ", "the server's", "the server's certificate was issued at"),
            TimeSource::OwnCertificate => ("at least ", "the cluster's", "its certificate was issued at"),
        };
        write!(
            f,
            "this machine's clock differs by {precision}{difference} from {reference} (it is {direction}: it shows {own}, and {evidence} \
             {other}); set the clock that is wrong, and the agent recovers by itself"
        )
    }
}

/// A duration in the largest unit of which it has at least two.
fn rounded(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [("days", 86_400), ("hours", 3_600), ("minutes", 60)];
    let (unit, size) = units.into_iter().find(|(_, size)| seconds + size / 60 >= 2 * size).unwrap_or(("seconds", 1));
    format!("{} {unit}", (seconds + size / 2) / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn handshake_errors_about_time_name_the_difference() {
        let issued = Timestamp::from_rfc3339("2026-03-01T12:00:00Z").unwrap();
        let unix = |time: Timestamp| UnixTime::since_unix_epoch(time.since(Timestamp(0)));
        let text = |problem| {
            let error = io::Error::new(io::ErrorKind::InvalidData, rustls::Error::InvalidCertificate(problem));
            ClockComparison::of_handshake(&error).map(|comparison| comparison.to_string())
        };
        let behind = text(CertificateError::NotValidYetContext { time: unix(issued - 365 * DAY), not_before: unix(issued - CLOCK_SKEW) });
        assert!(behind.unwrap().contains("differs by about 365 days from the server's (it is behind: it shows 2025-03-01T12:00:00Z"));
        let ahead = text(CertificateError::ExpiredContext { time: unix(issued + 5 * DAY), not_after: unix(issued + VALIDITY) });
        assert!(ahead.unwrap().contains("differs by about 5 days from the server's (it is ahead"));
        assert_eq!(text(CertificateError::UnknownIssuer), None);
    }

    #[test]
    fn durations_are_rounded_to_one_unit() {
        let texts = [119, 7_199, 90_000, 172_799].map(|seconds| rounded(Duration::from_secs(seconds)));
        assert_eq!(texts, ["2 minutes", "2 hours", "25 hours", "2 days"]);
    }
}
