//! Decides when a token or a secret is renewed, and when it is replaced.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::{Request, Response, Token};
use pannier_util::clock::Timestamp;

/// A secret without an expiry is read again after this time, as in Nomad.
const POLL_INTERVAL: Duration = Duration::from_secs(5 * 60);

const MIN_DELAY: Duration = Duration::from_secs(1);

/// Longer lifetimes count as this one.
const MAX_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The next step for a token or a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Due {
    Renewal(Timestamp),
    Replacement(Timestamp),
    Never,
}

impl Due {
    pub const AT_ONCE: Self = Self::Replacement(Timestamp(0));
}

/// When a response has arrived, and a number from 0 to 1 that keeps the instances of a job from restarting together.
#[derive(Clone, Copy)]
pub struct Moment {
    pub now: Timestamp,
    pub jitter: f64,
}

impl Moment {
    /// The time at which `share` of `seconds`, and up to a tenth of them more, has passed.
    fn after(self, seconds: u64, share: f64) -> Timestamp {
        self.now + Duration::from_secs(seconds).min(MAX_LIFETIME).mul_f64(share + self.jitter / 10.0).max(MIN_DELAY)
    }

    /// After a renewal. Vault grants less than at `first` when the maximum lifetime is near, and the lease then has to be replaced.
    pub fn of_renewed(self, first: u64, granted: u64) -> Due {
        let time = self.after(granted, 0.4);
        if granted.saturating_mul(10) < first.saturating_mul(9) { Due::Replacement(time) } else { Due::Renewal(time) }
    }

    fn of_lease(self, seconds: u64, is_renewable: bool) -> Due {
        match seconds {
            0 => Due::Never,
            _ if is_renewable => self.of_renewed(seconds, seconds),
            _ => Due::Replacement(self.after(seconds, 0.7)),
        }
    }

    pub fn of_token(self, token: &Token) -> Due {
        self.of_lease(token.lease_duration, token.renewable)
    }

    pub fn of_secret(self, request: &Request, response: &Response) -> Due {
        let field = |name: &str| response.data.as_ref().and_then(|data| data.get(name));
        if !response.lease_id.is_empty() {
            return self.of_lease(response.lease_duration, response.renewable);
        }
        // A write has an effect, so it is repeated only for a certificate that expires.
        if matches!(request, Request::Write(..)) {
            let left = field("expiration").and_then(Value::as_i64).map(|end| end.saturating_sub(self.now.seconds()).max(1));
            return self.of_lease(left.unwrap_or(0).unsigned_abs(), false);
        }
        // The password of a static role changes when its `ttl` is over.
        if let Some(ttl) = field("last_vault_rotation").and(field("ttl")).and_then(Value::as_u64) {
            return Due::Replacement(self.now + Duration::from_secs(ttl).min(POLL_INTERVAL) + MIN_DELAY);
        }
        let hint = Some(response.lease_duration).filter(|seconds| *seconds > 0).unwrap_or(u64::MAX);
        Due::Replacement(self.after(hint.min(POLL_INTERVAL.as_secs()), 0.9))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const START: Moment = Moment { now: Timestamp(0), jitter: 0.0 };

    fn at(seconds: u64) -> Timestamp {
        START.now + Duration::from_secs(seconds)
    }

    fn due(request: &Request, response: Value) -> Due {
        START.of_secret(request, &serde_json::from_value(response).unwrap())
    }

    #[test]
    fn a_lease_is_renewed_until_its_maximum_is_near() {
        assert_eq!(START.of_renewed(100, 100), Due::Renewal(at(40)));
        assert_eq!(START.of_renewed(100, 50), Due::Replacement(at(20)));
        assert_eq!(START.of_renewed(100, 0), Due::Replacement(at(1)));
        assert_eq!(START.of_token(&Token::default()), Due::Never);
    }

    #[test]
    fn each_kind_of_secret_is_fetched_again_before_it_is_useless() {
        let (read, write) = (Request::Read("a".to_owned()), Request::Write("a".to_owned(), Default::default()));
        assert_eq!(due(&read, json!({"lease_id": "a/1", "lease_duration": 100, "renewable": true})), Due::Renewal(at(40)));
        assert_eq!(due(&read, json!({"lease_id": "a/1", "lease_duration": 100})), Due::Replacement(at(70)));
        assert_eq!(due(&read, json!({"lease_duration": 2_764_800})), Due::Replacement(at(270)));
        assert_eq!(due(&read, json!({"lease_duration": 10})), Due::Replacement(at(9)));
        assert_eq!(due(&read, json!({"data": {"last_vault_rotation": "", "ttl": 20}})), Due::Replacement(at(21)));
        assert_eq!(due(&write, json!({"data": {"expiration": 1000}})), Due::Replacement(at(700)));
        assert_eq!(due(&write, json!({"data": {"ciphertext": "x"}})), Due::Never);
    }
}
