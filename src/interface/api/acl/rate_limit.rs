//! Limits the writes that one credential can cause without any capability: logins, one-time tokens and logouts.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use axum::http::StatusCode;

use crate::ApiError;
use pannier_model::security::Digest;
use pannier_util::sync::lock;

/// For each token or JWT, within [`PERIOD`].
const MAX_USES: u32 = 30;
const PERIOD: Duration = Duration::from_secs(10 * 60);

/// The first use and the number of uses, by the digest of the credential. It is only in memory, so a new leader begins at zero.
#[derive(Default)]
pub struct CredentialRateLimit(Mutex<HashMap<Digest, (Instant, u32)>>);

impl CredentialRateLimit {
    /// Counts a use, or refuses it. `what` names the uses in the error. The caller must have verified the credential.
    pub fn count(&self, credential: Digest, what: &str, now: Instant) -> Result<(), ApiError> {
        let mut uses = lock(&self.0);
        uses.retain(|_, (since, _)| now.duration_since(*since) < PERIOD);
        let (since, count) = uses.entry(credential).or_insert((now, 0));
        if *count < MAX_USES {
            *count += 1;
            return Ok(());
        }
        let (minutes, seconds) = (PERIOD.as_secs() / 60, PERIOD.saturating_sub(now.duration_since(*since)).as_secs() + 1);
        let problem = format!("too many {what}: the limit is {MAX_USES} in {minutes} minutes; try again in {seconds} s");
        Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, problem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_credential_has_its_own_limit_for_a_period() {
        let (limit, now) = (CredentialRateLimit::default(), Instant::now());
        let is_allowed = |credential, now| limit.count([credential; 32], "logins", now).is_ok();
        assert!((0..MAX_USES).all(|_| is_allowed(1, now)));
        assert_eq!([is_allowed(1, now + PERIOD / 2), is_allowed(2, now), is_allowed(1, now + PERIOD)], [false, true, true]);
    }
}
