//! Decides which certificates of servers are accepted.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, OtherError, RootCertStore};
use x509_parser::parse_x509_certificate;

use super::{ClientOptions, DownloadError};
use crate::digest::Digest;
use pannier_util::certificate_check::CertificateCheck;
use pannier_util::text_file;

/// Why a certificate has no trusted issuer.
#[derive(Debug, thiserror::Error)]
enum Untrusted {
    #[error(
        "this machine has no CA certificates: install the package ca-certificates, or name a file with them in the variable SSL_CERT_FILE"
    )]
    NoAuthorities,
    #[error(
        "it is self-signed or has an unknown issuer: add the issuer's certificate to those of this machine, or, for a registry, name it \
         as `ca` in the node's configuration"
    )]
    UnknownIssuer,
}

/// Verifies like Go and curl do: unlike rustls, they accept a server's certificate that is itself among the trusted ones. `openssl req
/// -x509` makes such certificates.
#[derive(Debug)]
pub struct Trust {
    roots: RootCertStore,
    /// The digests of the certificates in `roots`.
    trusted: BTreeSet<Digest>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Trusts the certificates of the system and those in `options`.
    pub fn new(options: &ClientOptions, algorithms: WebPkiSupportedAlgorithms) -> Result<Self, DownloadError> {
        // A machine without certificates can still use servers without TLS.
        let mut certificates = pannier_util::system_roots::load();
        let mut trusted = BTreeSet::new();
        certificates.retain(|certificate| trusted.insert(Digest::of(certificate)));
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        if let Some(path) = &options.ca {
            let invalid = |reason: String| DownloadError::Other(format!("cannot use the certificates in {}: {reason}", path.display()));
            for certificate in read_certificates(path).map_err(invalid)? {
                trusted.insert(Digest::of(&certificate));
                roots.add(certificate).map_err(|error| invalid(error.to_string()))?;
            }
        }
        Ok(Self { roots, trusted, algorithms })
    }

    /// Trusts only the certificates in these texts in PEM.
    pub fn only(texts: &[String], algorithms: WebPkiSupportedAlgorithms) -> Result<Self, DownloadError> {
        let invalid = |reason: String| DownloadError::Other(format!("cannot use the certificates: {reason}"));
        let mut trust = Self { roots: RootCertStore::empty(), trusted: BTreeSet::new(), algorithms };
        for text in texts {
            for certificate in parse_certificates(text).map_err(invalid)? {
                trust.trusted.insert(Digest::of(&certificate));
                trust.roots.add(certificate).map_err(|error| invalid(error.to_string()))?;
            }
        }
        Ok(trust)
    }

    fn explain(&self, error: rustls::Error, certificate: &CertificateDer<'_>) -> rustls::Error {
        let is_self_signed = parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| parsed.subject() == parsed.issuer());
        let untrusted = match error {
            _ if is_self_signed => Untrusted::UnknownIssuer,
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) if self.roots.is_empty() => Untrusted::NoAuthorities,
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => Untrusted::UnknownIssuer,
            error => return error,
        };
        CertificateError::Other(OtherError(Arc::new(untrusted))).into()
    }
}

impl CertificateCheck for Trust {
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        if self.trusted.contains(&Digest::of(certificate)) {
            check_validity(certificate, now)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all)
                .map_err(|error| self.explain(error, certificate))?;
        }
        verify_server_name(&parsed, name)
    }
}

fn check_validity(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (_, parsed) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > parsed.validity().not_after.timestamp() { Err(CertificateError::Expired) } else { Ok(()) }
}

/// Reads PEM, or one certificate in DER, which Windows exports by default.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let content = std::fs::read(path).map_err(|error| error.to_string())?;
    if parse_x509_certificate(&content).is_ok() {
        return Ok(vec![content.into()]);
    }
    parse_certificates(&text_file::source_lossy(&content))
}

fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    if certificates.is_empty() { Err("there is none".to_owned()) } else { Ok(certificates) }
}
