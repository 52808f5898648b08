//! Signs client assertions (RFC 7523).

use ring::rand::SystemRandom;
use ring::signature::{self, RsaKeyPair};
use ring::{digest, hmac};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use crate::{ClientSecrets, encode, random_text};
use pannier_model::auth_method::{ClientAssertion, HashAlgorithm, KeyReference};
use pannier_util::clock::Timestamp;

/// In seconds.
const LIFETIME: i64 = 300;

pub(crate) fn sign(
    assertion: &ClientAssertion,
    secrets: &ClientSecrets,
    client_id: &str,
    issuer: &str,
    now: Timestamp,
) -> Result<String, &'static str> {
    // Some providers refuse a list with one audience. Without an `Audience`, it is the issuer.
    let audience = match assertion.audiences.as_slice() {
        [] => json!(issuer),
        [one] => json!(one),
        several => json!(several),
    };
    let now = now.seconds();
    let claims =
        json!({"iss": client_id, "sub": client_id, "aud": audience, "jti": random_text(), "iat": now, "nbf": now, "exp": now + LIFETIME});
    let signed = format!("{}.{}", encode(header(assertion)?.to_string()), encode(claims.to_string()));
    let (mac, padding): (_, &'static dyn signature::RsaEncoding) = match assertion.hash {
        HashAlgorithm::Sha256 => (hmac::HMAC_SHA256, &signature::RSA_PKCS1_SHA256),
        HashAlgorithm::Sha384 => (hmac::HMAC_SHA384, &signature::RSA_PKCS1_SHA384),
        HashAlgorithm::Sha512 => (hmac::HMAC_SHA512, &signature::RSA_PKCS1_SHA512),
    };
    if assertion.private_key.is_none() {
        if secrets.client_secret.is_empty() {
            return Err("the key source client_secret needs OIDCClientSecret");
        }
        let tag = hmac::sign(&hmac::Key::new(mac, secrets.client_secret.as_bytes()), signed.as_bytes());
        return Ok(format!("{signed}.{}", encode(tag)));
    }
    let pair = key_pair(&secrets.private_key).ok_or("PemKey must be an unencrypted RSA private key of 2048 to 4096 bits, in PEM")?;
    let mut signature = vec![0; pair.public().modulus_len()];
    pair.sign(padding, &SystemRandom::new(), signed.as_bytes(), &mut signature).map_err(|_| "PemKey cannot sign")?;
    Ok(format!("{signed}.{}", encode(signature)))
}

fn header(assertion: &ClientAssertion) -> Result<Value, &'static str> {
    let thumbprint = |algorithm: &'static digest::Algorithm, pem: &str| {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| "PemCert must be a certificate in PEM");
        certificate.map(|der| encode(digest::digest(algorithm, &der)))
    };
    let mut header = json!({"alg": assertion.algorithm_name(), "typ": "JWT"});
    match &assertion.private_key {
        Some(KeyReference::Id(id)) => header["kid"] = json!(id),
        Some(KeyReference::Sha1Of(pem)) => header["x5t"] = json!(thumbprint(&digest::SHA1_FOR_LEGACY_USE_ONLY, pem)?),
        Some(KeyReference::Sha256Of(pem)) => header["x5t#S256"] = json!(thumbprint(&digest::SHA256, pem)?),
        None => {}
    }
    for (name, value) in &assertion.extra_headers {
        if header.get(name).is_some() {
            return Err("ExtraHeaders must not contain alg, typ or the header that names the key");
        }
        header[name] = json!(value);
    }
    Ok(header)
}

fn key_pair(pem: &str) -> Option<RsaKeyPair> {
    match PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()? {
        PrivateKeyDer::Pkcs1(der) => RsaKeyPair::from_der(der.secret_pkcs1_der()).ok(),
        other => RsaKeyPair::from_pkcs8(other.secret_der()).ok(),
    }
}
