//! Reads the fields of certificates. It does not verify them: the handshake has already checked the signature.

use std::net::IpAddr;

use sha2::{Digest as _, Sha256};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509CertificationRequest};

use super::{IDENTITY_SCHEME, TlsError};
use pannier_model::security::{Digest, Identity};
use pannier_util::clock::Timestamp;

/// The fields of a member's certificate that decisions depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerCertificate {
    pub identity: Identity,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl PeerCertificate {
    /// Parses a certificate in DER.
    pub fn parse(der: &[u8]) -> Result<Self, TlsError> {
        let bad = |reason: &str| TlsError::BadCertificate(reason.to_owned());
        let (_, certificate) = X509Certificate::from_der(der).map_err(|error| TlsError::BadCertificate(error.to_string()))?;
        let names = certificate.subject_alternative_name().map_err(|error| TlsError::BadCertificate(error.to_string()))?;
        let mut identities = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::URI(uri) => uri.strip_prefix(IDENTITY_SCHEME),
            _ => None,
        });
        // With two identities, the holder could choose between them.
        let (Some(text), None) = (identities.next(), identities.next()) else {
            return Err(bad("it does not carry exactly one identity"));
        };
        let seconds = |time: i64| Timestamp(time.saturating_mul(1_000_000_000));
        Ok(Self {
            identity: text.parse().map_err(|error: String| TlsError::BadCertificate(error))?,
            not_before: seconds(certificate.validity().not_before.timestamp()),
            not_after: seconds(certificate.validity().not_after.timestamp()),
        })
    }

    /// When to renew the certificate: after half of its validity.
    pub fn renew_at(&self) -> Timestamp {
        self.not_before + self.not_after.since(self.not_before) / 2
    }
}

/// The IP addresses in a server's certificate (DER).
pub fn addresses(certificate: &[u8]) -> Vec<IpAddr> {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let names = certificate.subject_alternative_name().ok().flatten();
    let address = |name: &GeneralName<'_>| match name {
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()
        }
        _ => None,
    };
    names.iter().flat_map(|names| &names.value.general_names).filter_map(address).collect()
}

/// The start of a certificate's validity. `certificate` is in DER.
pub fn valid_from(certificate: &[u8]) -> Result<Timestamp, TlsError> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|error| TlsError::BadCertificate(error.to_string()))?;
    Ok(Timestamp(certificate.validity().not_before.timestamp().saturating_mul(1_000_000_000)))
}

/// Whether a certificate names this authority as its issuer (both in DER).
pub fn is_issued_by(certificate: &[u8], authority: &[u8]) -> bool {
    let parsed = X509Certificate::from_der(certificate).ok().zip(X509Certificate::from_der(authority).ok());
    parsed.is_some_and(|((_, certificate), (_, authority))| certificate.issuer().as_raw() == authority.subject().as_raw())
}

/// SHA-256 of a certificate in DER. Join tokens contain this digest of the authority.
pub fn fingerprint(certificate: &[u8]) -> Digest {
    Sha256::digest(certificate).into()
}

/// SHA-256 of the public key in a certificate request.
pub fn public_key_digest_of_request(request: &[u8]) -> Result<Digest, TlsError> {
    let (_, request) = X509CertificationRequest::from_der(request).map_err(|error| TlsError::BadRequest(error.to_string()))?;
    Ok(Sha256::digest(request.certification_request_info.subject_pki.raw).into())
}
