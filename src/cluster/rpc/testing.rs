//! Certificates of cluster members, for tests over real connections.
#![allow(clippy::unwrap_used, clippy::panic, clippy::expect_used, reason = "for tests alone")]

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Message, PROTOCOL};
use pannier_model::security::Identity;
use pannier_tls::{CertificateAuthority, NewKey, TlsContext, VALIDITY};
use pannier_util::clock::Timestamp;

/// Checks that a message has the same bytes as in other builds with the same [`PROTOCOL`]. If the encoding has to change, change
/// [`PROTOCOL`] too, and run the tests with `PANNIER_BLESS=1` to write the new files.
pub fn assert_golden<T: Serialize + DeserializeOwned>(name: &str, message: T) {
    let bytes = pannier_codec::encode(&Message(message)).unwrap();
    let read = |golden: &[u8]| pannier_codec::encode(&pannier_codec::decode::<Message<T>>(golden)?);
    pannier_codec::assert_golden(&format!("protocol-{PROTOCOL}-{name}"), &bytes, &bytes, read);
}

/// The certificate authority of a test cluster.
pub struct TestAuthority(CertificateAuthority);

impl Default for TestAuthority {
    fn default() -> Self {
        Self::new()
    }
}

impl TestAuthority {
    pub fn new() -> Self {
        Self(CertificateAuthority::create(Timestamp::now()).unwrap())
    }

    /// The authority's own certificate, in DER.
    pub fn certificate(&self) -> &[u8] {
        self.0.certificate()
    }

    /// Creates a member with a new key and certificate.
    pub fn member(&self, identity: Identity) -> TlsContext {
        let key = NewKey::generate().unwrap();
        let certificate = self.0.issue(&key.request, identity, &[], VALIDITY, Timestamp::now()).unwrap();
        TlsContext::new(key.certified(certificate.to_vec(), vec![self.certificate().to_vec()])).unwrap()
    }
}
