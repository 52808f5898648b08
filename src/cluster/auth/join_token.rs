//! The token with which a machine joins: `pannier-join.<role>.<expiry>.<id>.<secret>.<fingerprint>`.
//!
//! Role and expiry only inform the holder; the values in the cluster's state decide. The fingerprint is the SHA-256 digest of the
//! authority's certificate. With it the joining machine authenticates the cluster before it sends anything.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use hex::FromHex as _;

use super::Secret;
use pannier_model::security::{Digest, JoinToken, Role};
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

const PREFIX: &str = "pannier-join";

/// A parsed join token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinTokenText {
    pub role: Role,
    /// Seconds since the epoch.
    pub expires: i64,
    pub id: u128,
    pub secret: Secret,
    pub authority: Digest,
}

/// Creates a token. Returns what the cluster stores and what the holder gets.
pub fn new_join_token(role: Role, ttl: Duration, uses: u32, authority: Digest, now: Timestamp) -> (JoinToken, JoinTokenText) {
    let (id, secret, expires_at) = (random_u128(), Secret::generate(), now + ttl);
    let kept = JoinToken { id, role, secret: secret.digest(), created_at: now, expires_at, uses_left: uses };
    (kept, JoinTokenText { role, expires: expires_at.seconds(), id, secret, authority })
}

impl JoinTokenText {
    /// The whole token, secret included.
    pub fn reveal(&self) -> String {
        let Self { role, expires, id, secret, authority } = self;
        let fingerprint = hex::encode(authority);
        format!("{PREFIX}.{}.{expires}.{id:032x}.{}.{fingerprint}", role.name(), secret.reveal())
    }
}

/// The text is not a join token. The error never repeats the text, which may contain a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoJoinToken;

impl fmt::Display for NoJoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not a join token: expected the whole line that `pannier token join create` printed, starting with {PREFIX}")
    }
}

impl FromStr for JoinTokenText {
    type Err = NoJoinToken;

    fn from_str(text: &str) -> Result<Self, NoJoinToken> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let &[PREFIX, role, expires, id, secret, fingerprint] = parts.as_slice() else { return Err(NoJoinToken) };
        let id = (id.len() == 32).then(|| u128::from_str_radix(id, 16).ok()).flatten().ok_or(NoJoinToken)?;
        Ok(Self {
            role: role.parse().map_err(|_| NoJoinToken)?,
            expires: expires.parse().map_err(|_| NoJoinToken)?,
            id,
            secret: secret.parse().map_err(|_| NoJoinToken)?,
            authority: Digest::from_hex(fingerprint).map_err(|_| NoJoinToken)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_token_is_read_as_it_was_handed_out() {
        let (kept, text) = new_join_token(Role::Client, Duration::from_secs(60), 3, [0xab; 32], Timestamp(5_000_000_000));
        let read: JoinTokenText = text.reveal().parse().unwrap();
        assert_eq!((&read, read.expires), (&text, 65));
        assert_eq!((read.id, read.secret.digest(), kept.uses_left), (kept.id, kept.secret, 3));
        assert!(!format!("{text:?}").contains(&text.secret.reveal()));
        assert!(text.reveal().replace("client", "root").parse::<JoinTokenText>().is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]
        #[test]
        fn any_other_text_is_refused_without_a_panic(text in "(pannier-join)?[.a-z0-9é]{0,120}") {
            let _ = text.parse::<JoinTokenText>();
        }
    }
}
