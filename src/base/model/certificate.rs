//! Certificates for the hosts of the ingress, and their issuers. Private keys are encrypted like the items of variables.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Text;
use super::variable::{SealedItems, VariableKey};
use pannier_util::clock::Timestamp;

/// An own certificate is reported this long before it expires, but only in the last third of its life.
const EXPIRY_NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// The certificate of one host, and the progress towards its next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// A name in lower case, a wildcard such as `*.example.org`, or an IP address.
    pub host: Text,
    /// Where the next certificate comes from.
    pub source: CertificateSource,
    /// The certificate that is served. It stays until another one replaces it.
    pub issued: Option<IssuedCertificate>,
    pub order: Option<CertificateOrder>,
    pub failure: Option<CertificateFailure>,
    /// Set while no route has this host.
    pub unused_since: Option<Timestamp>,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateSource {
    /// The CA with this directory URL.
    Acme(Text),
    /// The cluster's private root.
    Private,
    /// One version of a variable. `modify_index` is 0 if the variable does not exist.
    Variable { key: VariableKey, modify_index: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    pub source: CertificateSource,
    /// PEM; the host's certificate is the first.
    pub chain: Text,
    /// PEM, encrypted.
    pub key: SealedItems,
    /// The issuer's name, for people.
    pub issuer: Text,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    pub stored_at: Timestamp,
    /// `None` for own certificates.
    pub renew_at: Option<Timestamp>,
}

/// An open order at an ACME CA. The CA knows its status; this is what a new leader needs to continue it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateOrder {
    pub url: Text,
    /// The key of the certificate that was ordered: PEM, encrypted.
    pub key: SealedItems,
    pub challenge: ChallengeType,
    /// `None` if the CA needs no proof, because it still has one.
    pub response: Option<ChallengeResponse>,
}

/// How the CA checks that the cluster controls a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeType {
    Http,
    TlsAlpn,
    Dns,
}

/// What the CA must find. It is not secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResponse {
    pub token: Text,
    pub key_authorization: Text,
}

/// Why there is no new certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateFailure {
    /// Includes the way out.
    pub message: Text,
    pub at: Timestamp,
    /// Failed orders in a row.
    pub count: u32,
    /// `None` if only a change of the settings, the job or the variable helps.
    pub retry_at: Option<Timestamp>,
    #[serde(default)]
    pub kind: CertificateFailureKind,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateFailureKind {
    #[default]
    Other,
    /// The record of a challenge would hide a DNS wildcard. Unless the operator acts, a later attempt interrupts the host.
    WouldHideWildcard,
}

impl CertificateFailure {
    pub fn new(message: Text, at: Timestamp, count: u32, retry_at: Option<Timestamp>) -> Self {
        Self { message, at, count, retry_at, kind: CertificateFailureKind::Other }
    }
}

/// The cluster's account at a CA, or its private root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateIssuer {
    pub id: IssuerId,
    /// The URL of the account, or the certificate of the root in PEM.
    pub identity: Text,
    /// PEM, encrypted.
    pub key: SealedItems,
    /// The domains that the operator has added to the root's name constraints.
    pub domains: Vec<Text>,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IssuerId {
    Private,
    /// The CA with this directory URL.
    Acme(Text),
}

/// What users see of a host's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateStatus {
    pub state: CertificateState,
    pub issuer: Option<Text>,
    pub expires_at: Option<Timestamp>,
    /// The last error, with a way out. A valid certificate has one if it could not be renewed.
    pub error: Option<Text>,
    /// When the next order starts after that error.
    pub retry_at: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CertificateState {
    /// The first certificate is not there yet.
    #[default]
    Pending,
    Valid,
    Expired,
    /// There is no certificate, and the last attempt failed.
    Failed,
}

impl Certificate {
    pub fn new(host: Text, source: CertificateSource) -> Self {
        Self { host, source, issued: None, order: None, failure: None, unused_since: None, create_index: 0, modify_index: 0 }
    }

    /// The encrypted keys of the certificate and of the order.
    pub fn keys(&self) -> impl Iterator<Item = &SealedItems> {
        self.issued.iter().map(|issued| &issued.key).chain(self.order.iter().map(|order| &order.key))
    }

    pub fn status(&self, now: Timestamp) -> CertificateStatus {
        let state = match &self.issued {
            Some(issued) if now < issued.not_after => CertificateState::Valid,
            Some(_) => CertificateState::Expired,
            None if self.failure.is_some() => CertificateState::Failed,
            None => CertificateState::Pending,
        };
        let failure = self.failure.as_ref();
        CertificateStatus {
            state,
            issuer: self.issued.as_ref().map(|issued| issued.issuer.clone()),
            expires_at: self.issued.as_ref().map(|issued| issued.not_after),
            error: failure.map(|failure| failure.message.clone()).or_else(|| self.expiry_notice(now)),
            retry_at: failure.and_then(|failure| failure.retry_at),
        }
    }

    /// Nothing renews an own certificate, so its owner is told in time.
    fn expiry_notice(&self, now: Timestamp) -> Option<Text> {
        let (Some(issued), CertificateSource::Variable { key, .. }) = (&self.issued, &self.source) else { return None };
        let notice = EXPIRY_NOTICE.min(issued.not_after.since(issued.not_before) / 3);
        let verb = if now < issued.not_after { "expires soon" } else { "has expired" };
        (now + notice >= issued.not_after).then(|| format!("the certificate {verb}: write a new one to the variable {}", key.path).into())
    }
}

impl ChallengeType {
    pub const ALL: [Self; 3] = [Self::Http, Self::TlsAlpn, Self::Dns];

    /// The name in the protocol and in the settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "http-01",
            Self::TlsAlpn => "tls-alpn-01",
            Self::Dns => "dns-01",
        }
    }
}

impl CertificateState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Valid => "valid",
            Self::Expired => "expired",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for CertificateState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
