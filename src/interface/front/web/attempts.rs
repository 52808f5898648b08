//! Limits the number of failed logins.

use pannier_util::sync::lock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Counts failed logins by address. Tokens cannot be guessed. The limit stops broken scripts that try all day.
#[derive(Default)]
pub struct Attempts(Mutex<HashMap<IpAddr, (Instant, u32)>>);

impl Attempts {
    const MAX_FAILURES: u32 = 10;
    const MINUTE: Duration = Duration::from_secs(60);

    pub fn may_try(&self, remote: IpAddr, now: Instant) -> bool {
        let mut counts = lock(&self.0);
        counts.retain(|_, (since, _)| now.duration_since(*since) < Self::MINUTE);
        counts.get(&remote).is_none_or(|(_, count)| *count < Self::MAX_FAILURES)
    }

    pub fn count(&self, remote: IpAddr, now: Instant) {
        lock(&self.0).entry(remote).or_insert((now, 0)).1 += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_counted_by_address_and_forgotten() {
        let (attempts, now) = (Attempts::default(), Instant::now());
        let [one, other] = ["10.0.0.1", "10.0.0.2"].map(|text| text.parse().unwrap());
        for _ in 0..Attempts::MAX_FAILURES {
            assert!(attempts.may_try(one, now));
            attempts.count(one, now);
        }
        assert!(!attempts.may_try(one, now) && attempts.may_try(other, now));
        assert!(attempts.may_try(one, now + Attempts::MINUTE));
    }
}
