//! Limits the requests of each client, with the generic cell rate algorithm: one time per client.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::table::RateLimit;
use pannier_util::sync::lock;

/// Further clients share one limit, until the next sweep makes room.
const MAX_CLIENTS: usize = 50_000;

const LONGEST_PERIOD: Duration = Duration::from_secs(366 * 24 * 3600);

pub struct RateLimiter {
    interval: Duration,
    /// How far a client may be ahead of the rate.
    tolerance: Duration,
    /// When each client has its whole burst again.
    clients: Mutex<HashMap<Option<IpAddr>, Instant>>,
}

impl RateLimiter {
    pub fn new(limit: RateLimit) -> Result<Self, &'static str> {
        let interval =
            limit.period.min(LONGEST_PERIOD).checked_div(limit.requests).ok_or("`rate_limit` must allow at least one request")?;
        Ok(Self { interval, tolerance: interval.saturating_mul(limit.burst.saturating_sub(1)), clients: Mutex::default() })
    }

    /// Counts a request, or returns how long the client must wait.
    pub fn check(&self, address: IpAddr, now: Instant) -> Option<Duration> {
        let client = Some(match address {
            IpAddr::V4(_) => address,
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        });
        let mut clients = lock(&self.clients);
        let key = if clients.len() < MAX_CLIENTS || clients.contains_key(&client) { client } else { None };
        let recovered = clients.entry(key).or_insert(now);
        let ahead = recovered.saturating_duration_since(now);
        if ahead > self.tolerance {
            return Some(ahead - self.tolerance);
        }
        *recovered = now + ahead + self.interval;
        None
    }

    pub fn sweep(&self) {
        let (now, mut clients) = (Instant::now(), lock(&self.clients));
        clients.retain(|_, recovered| *recovered > now);
        clients.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn burst_is_followed_by_the_rate_and_ipv6_counts_by_network() {
        let (limiter, now) = (RateLimiter::new(RateLimit { requests: 60, period: SECOND * 60, burst: 2 }).unwrap(), Instant::now());
        let check = |address: &str, time| limiter.check(address.parse().unwrap(), time);
        assert_eq!([check("2001:db8::1", now), check("2001:db8::2", now), check("2001:db8::3", now)], [None, None, Some(SECOND)]);
        assert_eq!(check("2001:db8:0:1::1", now), None);
        assert_eq!([check("2001:db8::1", now + SECOND), check("2001:db8::1", now + SECOND)], [None, Some(SECOND)]);
    }

    #[test]
    fn table_of_clients_is_bounded() {
        let (limiter, now) = (RateLimiter::new(RateLimit { requests: 1, period: SECOND, burst: 1 }).unwrap(), Instant::now());
        let admitted = (0..60_000u32).filter(|number| limiter.check(number.to_be_bytes().into(), now).is_none()).count();
        assert_eq!((admitted, lock(&limiter.clients).len()), (MAX_CLIENTS + 1, MAX_CLIENTS + 1));
    }
}
