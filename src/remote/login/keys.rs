//! Reads public keys from PEM and from JSON Web Key Sets (RFC 7517), and verifies signatures with them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use serde_json::Value;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::decode;
use pannier_model::auth_method::SignatureAlgorithm;

/// A token without the id of its key is compared with each key, so their number is limited.
const MAX_KEYS: usize = 100;

/// 2048 to 8192 bits.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// The sizes of uncompressed points.
const P256_BYTES: usize = 65;
const P384_BYTES: usize = 97;

const ED25519_OID: &str = "1.3.101.112";

#[derive(Debug, Clone)]
pub struct Key {
    pub(crate) id: Option<String>,
    /// The only algorithm that the key is for. Entra ID names none.
    algorithm: Option<SignatureAlgorithm>,
    material: Material,
}

#[derive(Debug, Clone)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl Key {
    /// Reads a public key or a certificate. `None` also for an unsupported type or size.
    pub fn from_pem(pem: &str) -> Option<Self> {
        let material = match SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()) {
            Ok(der) => Material::of_info(&SubjectPublicKeyInfo::from_der(&der).ok()?.1),
            Err(_) => Material::of_certificate(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?),
        };
        Some(Self { id: None, algorithm: None, material: material? })
    }

    /// The usable keys of a set. Sets contain others, such as Keycloak's key for encryption.
    pub fn from_set(set: &Value) -> Vec<Self> {
        set["keys"].as_array().into_iter().flatten().filter_map(Self::from_json).take(MAX_KEYS).collect()
    }

    fn from_json(key: &Value) -> Option<Self> {
        let may_verify = key["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|name| name == "verify"));
        if !may_verify || key["use"].as_str().is_some_and(|usage| usage != "sig") {
            return None;
        }
        let algorithm = match key["alg"].as_str() {
            Some(name) => Some(SignatureAlgorithm::named(name)?),
            None => None,
        };
        let of_certificate = || Material::of_certificate(&STANDARD.decode(key["x5c"][0].as_str()?).ok()?);
        let material = Material::of_json(key).or_else(of_certificate)?;
        Some(Self { id: key["kid"].as_str().map(str::to_owned), algorithm, material })
    }

    /// False also if the algorithm does not fit the key.
    pub(crate) fn verifies(&self, algorithm: SignatureAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        use SignatureAlgorithm::{EdDsa, Es256, Es384, Ps256, Ps384, Ps512, Rs256, Rs384, Rs512};
        if self.algorithm.is_some_and(|own| own != algorithm) {
            return false;
        }
        let on_curve = |scheme: &'static dyn VerificationAlgorithm, point: &[u8]| {
            UnparsedPublicKey::new(scheme, point).verify(message, signature).is_ok()
        };
        match (&self.material, algorithm) {
            (Material::Rsa { modulus, exponent }, _) => {
                let parameters = match algorithm {
                    Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
                    Es256 | Es384 | EdDsa => return false,
                };
                RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, signature).is_ok()
            }
            (Material::P256(point), Es256) => on_curve(&signature::ECDSA_P256_SHA256_FIXED, point),
            (Material::P384(point), Es384) => on_curve(&signature::ECDSA_P384_SHA384_FIXED, point),
            (Material::Ed25519(point), EdDsa) => on_curve(&signature::ED25519, point),
            _ => false,
        }
    }
}

impl Material {
    fn of_json(key: &Value) -> Option<Self> {
        let number = |name: &str| decode(key[name].as_str()?);
        let point = || Self::point([vec![4], number("x")?, number("y")?].concat());
        match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => Self::rsa(&number("n")?, &number("e")?),
            ("EC", Some("P-256" | "P-384")) => point(),
            ("OKP", Some("Ed25519")) => number("x").map(Self::Ed25519),
            _ => None,
        }
    }

    fn of_certificate(der: &[u8]) -> Option<Self> {
        Self::of_info(x509_parser::parse_x509_certificate(der).ok()?.1.public_key())
    }

    fn of_info(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        if info.algorithm.algorithm.to_id_string() == ED25519_OID {
            return Some(Self::Ed25519(info.subject_public_key.data.to_vec()));
        }
        match info.parsed().ok()? {
            PublicKey::RSA(key) => Self::rsa(key.modulus, key.exponent),
            PublicKey::EC(point) => Self::point(point.data().to_vec()),
            _ => None,
        }
    }

    /// `ring` refuses numbers with leading zeros, which DER and some providers have.
    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        let trimmed = |number: &[u8]| number.iter().copied().skip_while(|byte| *byte == 0).collect::<Vec<u8>>();
        let modulus = trimmed(modulus);
        RSA_BYTES.contains(&modulus.len()).then(|| Self::Rsa { modulus, exponent: trimmed(exponent) })
    }

    fn point(point: Vec<u8>) -> Option<Self> {
        match point.len() {
            P256_BYTES => Some(Self::P256(point)),
            P384_BYTES => Some(Self::P384(point)),
            _ => None,
        }
    }
}
