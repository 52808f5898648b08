//! When a certificate is renewed, and when a failed order is tried again.

use std::time::Duration;

use crate::{AcmeError, RenewalWindow};
use pannier_model::certificate::{CertificateFailure, IssuedCertificate};
use pannier_util::clock::Timestamp;
use pannier_util::random::split_mix;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The pause after the first failed validation.
const VALIDATION_DELAY: Duration = Duration::from_secs(15 * 60);

/// The time of renewal: a point in the CA's window, or else with a third of the life left; with half of it for short lives.
pub fn renewal_time(issued: &IssuedCertificate, window: Option<&RenewalWindow>) -> Timestamp {
    let life = issued.not_after.since(issued.not_before);
    let wanted = match window {
        // Every leader gets the same point, so that asking again changes nothing.
        Some(window) => window.start + window.end.since(window.start) / 1000 * (split_mix(issued.stored_at.0 as u64) % 1000) as u32,
        None if life < 10 * DAY => issued.not_after - life / 2,
        None => issued.not_after - life / 3,
    };
    // A wrong window or clock must cause neither an outage nor a loop of orders.
    wanted.min(issued.not_after - life / 10).max(issued.stored_at + HOUR.min(life / 3))
}

/// Whether the successor of a certificate can no longer wait for the operator. That is so within a sixth of the lifetime before the expiry,
/// but at least a day and at most 15 days.
pub fn is_urgent(issued: &IssuedCertificate, now: Timestamp) -> bool {
    let life = issued.not_after.since(issued.not_before);
    // A CA asks for such an early renewal before it revokes a certificate.
    let is_early = issued.renew_at.is_some_and(|at| at < issued.not_after - life / 2);
    is_early || now + (life / 6).clamp(DAY, 15 * DAY) >= issued.not_after
}

/// The time of the next order after `count` failures in a row. `expiry` is that of the certificate in use.
pub fn retry_time(error: &AcmeError, count: u32, expiry: Option<Timestamp>, now: Timestamp) -> Timestamp {
    // Let's Encrypt allows 5 failed validations of a name at once, and one more every 12 minutes. An attempt can have 3.
    let (shortest, longest) = match error {
        AcmeError::Validation(_) => (VALIDATION_DELAY, DAY),
        error if error.is_busy() => (MINUTE, MINUTE),
        AcmeError::Unreachable(_) | AcmeError::Slow | AcmeError::Cluster(_) | AcmeError::Refused { status: 500.., .. } => (MINUTE, HOUR),
        _ => (MINUTE, DAY),
    };
    let mut delay = shortest.saturating_mul(10u32.saturating_pow(count.saturating_sub(1))).min(longest);
    if let Some(expiry) = expiry.filter(|expiry| *expiry > now) {
        // Leaves room for several attempts before the expiry.
        delay = delay.min(expiry.since(now) / 4).max(shortest);
    }
    now + delay.max(error.retry_after().unwrap_or_default().min(7 * DAY))
}

/// The number of failures in a row, with `error`. An outage of the CA does not lengthen the pause after the first failed validation.
/// An attempt that a busy CA has put off does not count.
pub fn failure_count(previous: Option<&CertificateFailure>, error: &AcmeError) -> u32 {
    // The kind of a failure is not stored, but its pause shows it.
    let was_outage = |failure: &CertificateFailure| failure.retry_at == Some(retry_time(&AcmeError::Slow, failure.count, None, failure.at));
    let ends_outage = error.is_busy() || matches!(error, AcmeError::Validation(_));
    let previous = previous.filter(|failure| !(ends_outage && was_outage(failure)));
    previous.map_or(0, |failure| failure.count).saturating_add(u32::from(!error.is_busy()))
}

/// Whether this is the first failure in a row, it was a validation, and the CA has not asked for a longer pause.
pub fn is_first_failed_validation(failure: &CertificateFailure) -> bool {
    failure.count == 1 && failure.retry_at == Some(failure.at + VALIDATION_DELAY)
}

/// The time until the CA is asked for the renewal window again. `requested` is its `Retry-After`.
pub fn window_interval(requested: Option<Duration>) -> Duration {
    requested.unwrap_or(6 * HOUR).clamp(MINUTE, 12 * HOUR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::certificate::CertificateSource;
    use pannier_model::signing_key::KeyId;
    use pannier_model::variable::SealedItems;

    const START: Timestamp = Timestamp(1_800_000_000 * 1_000_000_000);

    fn issued(life: Duration) -> IssuedCertificate {
        IssuedCertificate {
            source: CertificateSource::Private,
            chain: "".into(),
            key: SealedItems { key: KeyId(1), bytes: Vec::new() },
            issuer: "".into(),
            not_before: START,
            not_after: START + life,
            stored_at: START,
            renew_at: None,
        }
    }

    #[test]
    fn renewal_leaves_a_third_of_the_life_or_half_of_a_short_one() {
        assert_eq!(renewal_time(&issued(90 * DAY), None), START + 60 * DAY);
        assert_eq!(renewal_time(&issued(160 * HOUR), None), START + 80 * HOUR);
    }

    #[test]
    fn a_renewal_is_urgent_if_it_is_early_or_the_expiry_is_near() {
        let urgent = [10, 60, 74, 75, 91].map(|days: u32| is_urgent(&issued(90 * DAY), START + days * DAY));
        assert_eq!(urgent, [false, false, false, true, true]);
        let revoked = IssuedCertificate { renew_at: Some(START + 10 * DAY), ..issued(90 * DAY) };
        assert!(is_urgent(&revoked, START + 10 * DAY));
        assert!(is_urgent(&issued(2 * HOUR), START + HOUR));
    }

    #[test]
    fn the_window_of_the_ca_applies_within_limits() {
        let renewal = |start, end| renewal_time(&issued(90 * DAY), Some(&RenewalWindow { start, end, ask_again: None })).since(START);
        assert!((10 * DAY..12 * DAY).contains(&renewal(START + 10 * DAY, START + 12 * DAY)));
        assert_eq!(renewal(START - 2 * DAY, START - DAY), HOUR, "not at once again");
        assert_eq!(renewal(START + 95 * DAY, START + 96 * DAY), 81 * DAY, "not after the expiry");
    }

    #[test]
    fn an_outage_does_not_count_as_a_failed_validation() {
        let (invalid, outage) = (AcmeError::Validation(String::new()), AcmeError::Unreachable(String::new()));
        let count = |before: &AcmeError, error| {
            let retry_at = Some(retry_time(before, 3, None, START));
            failure_count(Some(&CertificateFailure::new("".into(), START, 3, retry_at)), error)
        };
        assert_eq!([count(&outage, &invalid), count(&invalid, &invalid), count(&outage, &outage), count(&invalid, &outage)], [1, 4, 4, 4]);
    }

    #[test]
    fn a_busy_ca_is_no_failure_and_is_asked_again_when_it_wants() {
        let refused = |retry_after| AcmeError::Refused { status: 503, kind: String::new(), detail: String::new(), retry_after };
        let (busy, down) = (refused(Some(5 * MINUTE)), refused(None));
        let earlier = CertificateFailure::new("".into(), START, 3, Some(START + DAY));
        assert_eq!([failure_count(None, &busy), failure_count(Some(&earlier), &busy), failure_count(None, &down)], [0, 3, 1]);
        assert_eq!([&busy, &down].map(|error| retry_time(error, 9, None, START).since(START)), [5 * MINUTE, HOUR]);
    }

    #[test]
    fn delays_grow_and_respect_the_ca_and_the_expiry() {
        let minutes =
            |error: &AcmeError, expiry| [1, 2, 3, 4, 99].map(|count| retry_time(error, count, expiry, START).since(START).as_secs() / 60);
        let invalid = AcmeError::Validation(String::new());
        assert_eq!(minutes(&AcmeError::Dns(String::new()), None), [1, 10, 100, 1000, 1440]);
        assert_eq!(minutes(&AcmeError::Unreachable(String::new()), None), [1, 10, 60, 60, 60]);
        assert_eq!(minutes(&invalid, None), [15, 150, 1440, 1440, 1440]);
        assert_eq!(minutes(&invalid, Some(START + 8 * HOUR)), [15, 120, 120, 120, 120]);
        assert_eq!(minutes(&invalid, Some(START + MINUTE)), [15; 5]);
        let limited = AcmeError::Refused { status: 429, kind: "rateLimited".into(), detail: String::new(), retry_after: Some(3 * HOUR) };
        assert_eq!(minutes(&limited, Some(START + HOUR)), [180; 5]);
    }
}
