//! Certificates and TLS: the cluster's certificate authority, the certificates that it issues, and TLS settings that change without a
//! restart.
//!
//! ```text
//!  Authority ──issues──> Credentials (key, chain, roots; files) ──> TlsContext ──> one setting per new connection
//!      │ key sealed (seal)                                              │
//!  cluster state                                             peer: whose certificate is this?
//! ```
//!
//! Every node trusts only the cluster's own authority. A server's certificate is valid for accepting and opening connections, a client's
//! only for opening them, so that a client cannot pose as a server. The identity is a URI in the certificate: `pannier://server/<id>`.

mod authority;
mod clock;
mod context;
mod credentials;
mod error;
mod peer;
mod pinned;
pub mod seal;
#[cfg(test)]
mod tests;

pub use authority::{CLOCK_SKEW, CertificateAuthority, VALIDITY};
pub use clock::{ClockComparison, TimeSource};
pub use context::TlsContext;
pub use credentials::{Credentials, NewKey, pem_of, read, write_private};
pub use error::TlsError;
pub use peer::{PeerCertificate, addresses, fingerprint, is_issued_by, public_key_digest_of_request, valid_from};
pub use pinned::{pinned_client_config, unverified_client_config};

use pannier_codec::{FIRST_LEVEL, LEVEL};

/// The DNS name in every server's certificate. Every peer that connects to a server checks it; no client's certificate has it.
pub const SERVER_NAME: &str = "server.pannier.internal";

/// The scheme of the URI that contains the identity.
const IDENTITY_SCHEME: &str = "pannier://";

/// Derives a separate key from the secret for each purpose.
fn derived(secret: &[u8], purpose: &str) -> [u8; 32] {
    let tag = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret), purpose.as_bytes());
    let mut key = [0; 32];
    key.copy_from_slice(tag.as_ref());
    key
}

/// HTTP/2. Members with the first release offer only this protocol.
const ALPN_H2: &[u8] = b"h2";

const ALPN_LEVEL: &str = "pannier-";

/// The protocols that members offer in the handshake: HTTP/2 with each schema level up to their own. The handshake selects the highest
/// common one.
fn member_protocols() -> Vec<Vec<u8>> {
    let levels = (FIRST_LEVEL + 1..=LEVEL).rev().map(|level| format!("{ALPN_LEVEL}{level}").into_bytes());
    levels.chain([ALPN_H2.to_vec()]).collect()
}

/// The schema level that belongs to the protocol selected in the handshake.
pub fn level_of(protocol: Option<&[u8]>) -> u32 {
    let level = protocol.and_then(|protocol| std::str::from_utf8(protocol).ok()?.strip_prefix(ALPN_LEVEL)?.parse().ok());
    level.unwrap_or(FIRST_LEVEL)
}
