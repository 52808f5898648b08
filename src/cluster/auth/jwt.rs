//! JSON Web Tokens of workloads: signs them, and verifies those that are sent to this cluster.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, RsaKeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use super::key::{ED_DSA, KeyError, RS256};
use pannier_model::signing_key::SigningKey;
use pannier_model::workload_identity::Algorithm;
use pannier_model::{AllocId, Text};
use pannier_util::clock::Timestamp;

/// The claims about a workload. Their names are Nomad's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    #[serde(default, skip_serializing_if = "Audience::is_none")]
    pub aud: Audience,
    /// `<region>:<namespace>:<job>:<group>:<task>:<identity>`.
    pub sub: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iss: Option<String>,
    /// Seconds since the epoch.
    pub iat: i64,
    pub nbf: i64,
    /// Without an expiry time, the token is valid as long as the allocation runs, which only this cluster can check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    pub jti: String,
    pub nomad_namespace: Text,
    /// Children of a periodic or parameterized job have their parent's id here.
    pub nomad_job_id: Text,
    #[serde(with = "alloc_id")]
    pub nomad_allocation_id: AllocId,
    pub nomad_task: Text,
    #[serde(default)]
    pub extra_claims: BTreeMap<Text, Text>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vault_role: Option<Text>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vault_namespace: Option<Text>,
}

/// One audience is encoded as a string, several as a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Audience {
    One(Text),
    Several(Vec<Text>),
}

impl Default for Audience {
    fn default() -> Self {
        Self::Several(Vec::new())
    }
}

impl Audience {
    pub fn new(mut audiences: Vec<Text>) -> Self {
        if audiences.len() == 1 { Self::One(audiences.remove(0)) } else { Self::Several(audiences) }
    }

    fn is_none(&self) -> bool {
        matches!(self, Self::Several(list) if list.is_empty())
    }
}

mod alloc_id {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    use pannier_model::AllocId;

    pub fn serialize<S: Serializer>(id: &AllocId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AllocId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(|_| D::Error::custom("not an allocation's id"))
    }
}

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    typ: String,
    kid: String,
}

/// # Errors
/// The key has no pair for the algorithm.
pub fn sign(key: &SigningKey, algorithm: Algorithm, claims: &Claims) -> Result<String, KeyError> {
    let (name, id) = match algorithm {
        Algorithm::EdDsa => (ED_DSA, key.id),
        Algorithm::Rs256 => (RS256, key.rsa.as_ref().ok_or(KeyError::Unusable(RS256))?.id),
    };
    let unusable = |_| KeyError::Unusable(name);
    let header = Header { alg: name.to_owned(), typ: "JWT".to_owned(), kid: id.to_string() };
    let encode = |json: serde_json::Result<Vec<u8>>| json.map(|json| URL_SAFE_NO_PAD.encode(json)).map_err(|_| KeyError::Unusable(name));
    let signed = format!("{}.{}", encode(serde_json::to_vec(&header))?, encode(serde_json::to_vec(claims))?);
    let signature = match &key.rsa {
        Some(rsa) if algorithm == Algorithm::Rs256 => {
            let pair = RsaKeyPair::from_der(&rsa.private).map_err(unusable)?;
            let mut signature = vec![0; pair.public().modulus_len()];
            let encoding = &ring::signature::RSA_PKCS1_SHA256;
            pair.sign(encoding, &SystemRandom::new(), signed.as_bytes(), &mut signature).map_err(|_| KeyError::NoRandomness)?;
            signature
        }
        _ => {
            let pair = Ed25519KeyPair::from_seed_and_public_key(&key.seed.0, &key.public).map_err(unusable)?;
            pair.sign(signed.as_bytes()).as_ref().to_vec()
        }
    };
    Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// Verifies a token: one of the keys must have signed it with EdDSA, and it must not have expired. Returns its claims.
pub fn verify<'a>(mut keys: impl Iterator<Item = &'a SigningKey>, token: &str, now: Timestamp) -> Option<Claims> {
    let (signed, signature) = token.rsplit_once('.')?;
    let (header, claims) = signed.split_once('.')?;
    let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).ok();
    let header: Header = serde_json::from_slice(&decode(header)?).ok()?;
    let key = keys.find(|key| header.alg == ED_DSA && header.kid == key.id.to_string())?;
    UnparsedPublicKey::new(&ED25519, key.public).verify(signed.as_bytes(), &decode(signature)?).ok()?;
    let claims: Claims = serde_json::from_slice(&decode(claims)?).ok()?;
    let seconds = now.seconds();
    (claims.exp.is_none_or(|end| seconds < end)).then_some(claims)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key;
    use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};

    fn claims() -> Claims {
        Claims {
            vault_role: None,
            vault_namespace: None,
            aud: Audience::new(vec!["vault.io".into()]),
            sub: "global:default:web:app:server:x".to_owned(),
            iss: None,
            iat: 1,
            nbf: 1,
            exp: Some(3601),
            jti: "1".to_owned(),
            nomad_namespace: "default".into(),
            nomad_job_id: "web".into(),
            nomad_allocation_id: AllocId(7),
            nomad_task: "server".into(),
            extra_claims: BTreeMap::new(),
        }
    }

    #[test]
    fn a_token_is_read_by_who_signed_it_until_its_time_is_over() {
        let (key, other) = (key::generate(Timestamp(1)).unwrap(), key::generate(Timestamp(1)).unwrap());
        let token = sign(&key, Algorithm::EdDsa, &claims()).unwrap();
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        assert_eq!(verify([&other, &key].into_iter(), &token, at(3600)), Some(claims()));
        assert_eq!(verify([&key].into_iter(), &token, at(3601)), None);
        assert_eq!(verify([&other].into_iter(), &token, at(2)), None);
        let renamed = SigningKey { id: key.id, ..other };
        assert_eq!(verify([&renamed].into_iter(), &token, at(2)), None);
        for broken in ["", "a.b.c", &token[1..], &token[..token.len() - 4]] {
            assert_eq!(verify([&key].into_iter(), broken, at(2)), None, "{broken}");
        }
    }

    #[test]
    fn rs256_is_verified_with_the_published_key() {
        let mut key = key::generate(Timestamp(1)).unwrap();
        assert_eq!(sign(&key, Algorithm::Rs256, &claims()), Err(KeyError::Unusable(RS256)));
        key.rsa = Some(key::generate_rsa().unwrap());
        let token = sign(&key, Algorithm::Rs256, &claims()).unwrap();
        let published = key::public_keys(&key).pop().unwrap();
        let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap();
        let public = RsaPublicKeyComponents { n: decode(&published.n), e: decode(&published.e) };
        let (signed, signature) = token.rsplit_once('.').unwrap();
        public.verify(&RSA_PKCS1_2048_8192_SHA256, signed.as_bytes(), &decode(signature)).unwrap();
        assert_eq!(verify([&key].into_iter(), &token, Timestamp(1)), None, "this cluster takes EdDSA alone");
    }

    #[test]
    fn a_key_with_an_rsa_pair_still_signs_with_eddsa() {
        let key = SigningKey { rsa: Some(key::generate_rsa().unwrap()), ..key::generate(Timestamp(1)).unwrap() };
        let claims = Claims { aud: Audience::default(), ..claims() };
        assert!(!serde_json::to_string(&claims).unwrap().contains("aud"));
        assert_eq!(verify([&key].into_iter(), &sign(&key, Algorithm::EdDsa, &claims).unwrap(), Timestamp(1)), Some(claims));
    }
}
