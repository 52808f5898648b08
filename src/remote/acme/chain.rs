//! Reads and checks a chain of certificates before it is served.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use instant_acme::CertificateIdentifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::parse_x509_certificate;
use x509_parser::time::ASN1Time;

use crate::{CertifiedKey, names};
use pannier_util::clock::Timestamp;

/// How many of a certificate's names an error shows.
const SHOWN_NAMES: usize = 5;

/// A chain that fits its key and its host.
#[derive(Debug)]
pub struct CheckedChain {
    /// Only the certificates of the input, which may also have had the key.
    pub pem: String,
    pub issuer: String,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    #[error("the certificate is not in PEM, or is damaged: it must begin with -----BEGIN CERTIFICATE-----")]
    Unreadable,
    #[error("the key is not an RSA (2048 to 4096 bits), P-256, P-384 or Ed25519 key in PEM, or it has a passphrase")]
    UnusableKey,
    #[error("the key does not belong to the first certificate: the host's certificate must come before those of its issuers")]
    WrongKey,
    #[error("the certificate is not valid for this host: its subject alternative names are {0:?}")]
    WrongNames(Vec<String>),
    #[error("the certificate expired at {0}")]
    Expired(Timestamp),
}

pub fn check(pair: &CertifiedKey, host: &str, now: Timestamp) -> Result<CheckedChain, ChainError> {
    let chain = CertificateDer::pem_slice_iter(pair.chain.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(|_| ChainError::Unreadable)?;
    let parsed = chain.iter().map(|der| parse_x509_certificate(der).ok()).collect::<Option<Vec<_>>>().unwrap_or_default();
    let (_, leaf) = parsed.first().ok_or(ChainError::Unreadable)?;

    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).map_err(|_| ChainError::UnusableKey)?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| ChainError::UnusableKey)?;
    if key.public_key().is_none_or(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(ChainError::WrongKey);
    }
    let mut certified = certified_names(leaf);
    let host = host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |address| address.to_string());
    if !certified.iter().any(|name| names::covers(name, &host)) {
        certified.truncate(SHOWN_NAMES);
        return Err(ChainError::WrongNames(certified));
    }
    let time = |time: ASN1Time| Timestamp(time.timestamp().saturating_mul(1_000_000_000));
    let (not_before, not_after) = (time(leaf.validity().not_before), time(leaf.validity().not_after));
    if not_after <= now {
        return Err(ChainError::Expired(not_after));
    }
    Ok(CheckedChain { pem: chain.iter().map(|der| pem(der)).collect(), issuer: issuer_name(leaf), not_before, not_after })
}

/// The name of the first certificate in requests about its renewal (RFC 9773, 4.1).
pub(crate) fn renewal_id(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    let (_, leaf) = parse_x509_certificate(&der).ok()?;
    let authority = leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
        _ => None,
    })?;
    Some(CertificateIdentifier::new(authority.0.into(), leaf.raw_serial().into()))
}

fn certified_names(leaf: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = leaf.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    };
    extension.value.general_names.iter().filter_map(text).collect()
}

/// The organization and the common name, such as `Let's Encrypt E7`.
fn issuer_name(leaf: &X509Certificate<'_>) -> String {
    let organization = leaf.issuer().iter_organization().find_map(|name| name.as_str().ok()).unwrap_or_default();
    let common = leaf.issuer().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default();
    let name = if common.starts_with(organization) { common.to_owned() } else { format!("{organization} {common}") };
    name.trim().chars().filter(|c| !c.is_control()).take(100).collect()
}

fn pem(der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::private_root::{issue, tests::root};

    #[test]
    fn a_chain_must_fit_its_key_its_host_and_the_time() {
        let (root, now) = (root(), Timestamp::now());
        let good = issue(&root, "*.shop.internal", now).unwrap();
        let checked = |chain: &str, key: &str, host, at| check(&CertifiedKey { chain: chain.into(), key: key.into() }, host, at);
        let with_key = format!("{}{}{}", good.key, good.chain, root.chain);
        let accepted = checked(&with_key, &with_key, "a.shop.internal", now).unwrap();
        assert_eq!(accepted.pem, format!("{}{}", good.chain, root.chain), "the key is left out");
        assert!(accepted.issuer.starts_with("pannier private root"), "{}", accepted.issuer);

        let error = |chain, key, host| checked(chain, key, host, now).unwrap_err();
        let reversed = format!("{}{}", root.chain, good.chain);
        assert_eq!(error("text", &good.key, "a.shop.internal"), ChainError::Unreadable);
        assert_eq!(error(&good.chain, &good.chain, "a.shop.internal"), ChainError::UnusableKey);
        assert_eq!(error(&reversed, &good.key, "a.shop.internal"), ChainError::WrongKey);
        assert_eq!(error(&good.chain, &good.key, "shop.internal"), ChainError::WrongNames(vec!["*.shop.internal".into()]));
        let late = checked(&good.chain, &good.key, "a.shop.internal", accepted.not_after + Duration::from_secs(1));
        assert_eq!(late.unwrap_err(), ChainError::Expired(accepted.not_after));
    }

    /// The numbers are those of the example in RFC 9773. The serial number needs a leading zero.
    #[test]
    fn the_renewal_id_has_the_issuers_key_and_the_encoded_serial_number() {
        let authority =
            [0x69, 0x88, 0x5b, 0x6b, 0x87, 0x46, 0x40, 0x41, 0xe1, 0xb3, 0x7b, 0x84, 0x7b, 0xa0, 0xae, 0x2c, 0xde, 1, 0xc8, 0xd4];
        let mut params = rcgen::CertificateParams::default();
        params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(authority.to_vec());
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(vec![0x87, 0x65, 0x43, 0x21].into());
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(renewal_id(&certificate.pem()).unwrap().to_string(), "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
    }
}
