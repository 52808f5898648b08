//! The keys that sign workload identities. They are in the replicated state, so that every server publishes the same keys
//! and a new leader signs with the same key.
//!
//! They are stored where the state is stored: in the Raft log and the snapshots below `<data_dir>/server`, which only the agent's user
//! may enter (mode 0700). Anybody who can read that directory can sign identities, because the keys are not encrypted.

use std::fmt;

use serde::{Deserialize, Serialize};

use pannier_util::clock::Timestamp;

/// An Ed25519 key pair, and an RSA one once a workload or a reader of the key set has needed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    pub id: KeyId,
    pub public: [u8; 32],
    pub seed: Seed,
    pub created: Timestamp,
    #[serde(default)]
    pub rsa: Option<RsaKey>,
}

/// A key pair for verifiers that only support RS256.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RsaKey {
    pub id: KeyId,
    /// DER (PKCS #1). Never displayed.
    pub private: Vec<u8>,
}

impl fmt::Debug for RsaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RsaKey({})", self.id)
    }
}

/// The id of a key, which is in the header of everything that it signed; a UUID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyId(pub u128);

impl KeyId {
    /// Makes an id from random bits.
    pub fn new(bits: u128) -> Self {
        Self(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().as_u128())
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_u128(self.0).hyphenated().fmt(f)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The private key. It is written to logs and snapshots, and never displayed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed(pub [u8; 32]);

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Seed(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_half_is_not_shown() {
        let rsa = Some(RsaKey { id: KeyId(2), private: vec![201; 9] });
        let key = SigningKey { id: KeyId(1), public: [7; 32], seed: Seed([201; 32]), created: Timestamp(0), rsa };
        assert!(!format!("{key:?}").contains("201"));
    }
}
