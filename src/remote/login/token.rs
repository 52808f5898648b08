//! Verifies JSON Web Tokens (RFC 7519) of other issuers.

use std::time::Duration;

use serde_json::Value;

use crate::error::quoted;
use crate::keys::Key;
use crate::{Claims, decode};
use pannier_model::auth_method::{AuthConfig, SignatureAlgorithm};
use pannier_util::clock::Timestamp;

/// In bytes.
const MAX_SIZE: usize = 64 << 10;

const DEFAULT_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// Google may leave the scheme out of its tokens (OpenID Connect Core 1.0, section 15.6.2).
const GOOGLE: (&str, &str) = ("https://accounts.google.com", "accounts.google.com");

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("it is not a signed JSON Web Token of at most {MAX_SIZE} bytes")]
    Malformed,
    #[error("its algorithm is {0}: check SigningAlgs, and that the provider signs with an RSA, P-256, P-384 or Ed25519 key")]
    Algorithm(String),
    #[error("no key of the auth method fits its signature: check that the token is from this method's provider")]
    Signature,
    #[error("its issuer is {0}: check BoundIssuer and OIDCDiscoveryURL")]
    Issuer(String),
    #[error("its audience is {0}: check BoundAudiences, and the audience that the token was requested for")]
    Audience(String),
    #[error("it was issued for another client or another login: its {claim} is {found}")]
    OtherLogin { claim: &'static str, found: String },
    #[error("it has no expiration time (exp)")]
    NoExpiration,
    #[error("it expired {0} s ago: get a new one, or check the clocks")]
    Expired(i64),
    #[error("it only becomes valid in {0} s: check the clocks, or set ClockSkewLeeway")]
    Early(i64),
}

/// A token whose signature is not verified yet.
pub struct UnverifiedToken<'a> {
    algorithm: SignatureAlgorithm,
    key_id: Option<String>,
    signed: &'a str,
    signature: Vec<u8>,
    claims: Claims,
}

impl<'a> UnverifiedToken<'a> {
    /// An empty list of `algorithms` allows all that are supported.
    pub fn parse(text: &'a str, algorithms: &[SignatureAlgorithm]) -> Result<Self, TokenError> {
        let object = |part: &str| serde_json::from_slice::<Claims>(&decode(part)?).ok();
        let parts = || {
            let (signed, signature) = Some(text.trim()).filter(|text| text.len() <= MAX_SIZE)?.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            // `crit` lists extensions that the reader must understand.
            Some((signed, object(header).filter(|header| !header.contains_key("crit"))?, object(claims)?, decode(signature)?))
        };
        let (signed, header, claims, signature) = parts().ok_or(TokenError::Malformed)?;
        let algorithm = header.get("alg").and_then(Value::as_str).and_then(SignatureAlgorithm::named);
        let algorithm = algorithm.filter(|algorithm| algorithms.is_empty() || algorithms.contains(algorithm));
        let algorithm = algorithm.ok_or_else(|| TokenError::Algorithm(quoted(header.get("alg"))))?;
        Ok(Self { algorithm, key_id: header.get("kid").and_then(Value::as_str).map(str::to_owned), signed, signature, claims })
    }

    /// The claims, if one of the keys has signed them.
    pub fn verify(&self, keys: &[Key]) -> Result<Claims, TokenError> {
        let mut candidates = keys.iter().filter(|key| key.id.is_none() || self.key_id.is_none() || key.id == self.key_id);
        let is_signed = candidates.any(|key| key.verifies(self.algorithm, self.signed.as_bytes(), &self.signature));
        if is_signed { Ok(self.claims.clone()) } else { Err(TokenError::Signature) }
    }
}

/// Checks issuer, audience and times. `discovered` is the issuer from discovery, which counts if the method names none.
pub fn check_claims(claims: &Claims, config: &AuthConfig, discovered: Option<&str>, now: Timestamp) -> Result<(), TokenError> {
    let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
    let is_issuer = |expected: &str| expected == issuer || (expected, issuer) == GOOGLE;
    let is_trusted =
        if config.issuers.is_empty() { discovered.is_none_or(is_issuer) } else { config.issuers.iter().any(|bound| is_issuer(bound)) };
    if !is_trusted {
        return Err(TokenError::Issuer(quoted(claims.get("iss"))));
    }
    if !config.audiences.is_empty() && !config.audiences.iter().any(|audience| has_audience(claims, audience)) {
        return Err(TokenError::Audience(quoted(claims.get("aud"))));
    }
    check_times(claims, config, now.seconds())
}

/// Checks that an ID token is for this client, and for this login.
pub(crate) fn check_recipient(claims: &Claims, client_id: &str, nonce: &str) -> Result<(), TokenError> {
    let other = |claim: &'static str| Err(TokenError::OtherLogin { claim, found: quoted(claims.get(claim)) });
    if !has_audience(claims, client_id) {
        return other("aud");
    }
    if claims.get("azp").is_some_and(|party| party != client_id) {
        return other("azp");
    }
    if claims.get("nonce").is_some_and(|found| found == nonce) { Ok(()) } else { other("nonce") }
}

fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(|one| one == audience),
        one => one.is_some_and(|one| one == audience),
    }
}

fn check_times(claims: &Claims, config: &AuthConfig, now: i64) -> Result<(), TokenError> {
    // Times may have fractions.
    let time = |name: &str| claims.get(name).map(|time| time.as_f64().map(|time| time as i64).ok_or(TokenError::Malformed)).transpose();
    let skew = config.clock_skew_leeway.unwrap_or(DEFAULT_CLOCK_SKEW);
    let tolerance = |leeway: Duration| i64::try_from(leeway.saturating_add(skew).as_secs()).unwrap_or(i64::MAX);
    let late = now.saturating_sub(time("exp")?.ok_or(TokenError::NoExpiration)?);
    if late >= tolerance(config.expiration_leeway) {
        return Err(TokenError::Expired(late));
    }
    let early = time("nbf")?.max(time("iat")?).map_or(0, |start| start.saturating_sub(now));
    if early > tolerance(config.not_before_leeway) { Err(TokenError::Early(early)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;
    use crate::encode;
    use pannier_model::auth_method::KeySource;

    fn object(value: Value) -> Claims {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn header_and_key_must_fit() {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
        let verify = |header: Value, fields: Value| {
            let mut key = object(json!({"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": encode(pair.public_key())}));
            key.extend(object(fields));
            let signed = format!("{}.{}", encode(header.to_string()), encode("{}"));
            let token = format!("{signed}.{}\n", encode(pair.sign(signed.as_bytes())));
            UnverifiedToken::parse(&token, &[])?.verify(&Key::from_set(&json!({"keys": [{"kty": "oct"}, key]}))).map(drop)
        };
        let good = || json!({"alg": "EdDSA", "kid": "a"});
        assert_eq!(verify(good(), json!({})), Ok(()));
        assert_eq!(verify(json!({"alg": "Ed25519"}), json!({"alg": "EdDSA", "use": "sig"})), Ok(()));
        for key in [json!({"kid": "b"}), json!({"use": "enc"}), json!({"alg": "RS256"}), json!({"key_ops": ["encrypt"]})] {
            assert_eq!(verify(good(), key), Err(TokenError::Signature));
        }
        assert_eq!(verify(json!({"alg": "ES256"}), json!({})), Err(TokenError::Signature));
        for name in ["none", "HS256"] {
            assert_eq!(verify(json!({"alg": name}), json!({})), Err(TokenError::Algorithm(format!("{name:?}"))));
        }
        assert_eq!(verify(json!({"alg": "EdDSA", "crit": ["b64"]}), json!({})), Err(TokenError::Malformed));
    }

    #[test]
    fn times_have_leeways() {
        let config = AuthConfig { expiration_leeway: Duration::from_secs(10), ..AuthConfig::new(KeySource::Pem(Vec::new())) };
        for (claims, expected) in [
            (json!({"exp": 931.5, "nbf": 1060, "iat": 0}), Ok(())),
            (json!({"exp": 930}), Err(TokenError::Expired(70))),
            (json!({"exp": 2000, "nbf": 1061}), Err(TokenError::Early(61))),
            (json!({"exp": 2000, "iat": 1061}), Err(TokenError::Early(61))),
            (json!({"exp": "2000"}), Err(TokenError::Malformed)),
            (json!({}), Err(TokenError::NoExpiration)),
        ] {
            assert_eq!(check_times(&object(claims), &config, 1000), expected);
        }
    }

    #[test]
    fn the_discovered_issuer_counts_unless_others_are_bound() {
        let is_accepted = |issuer: &str, bound: &[&str], discovered| {
            let issuers = bound.iter().map(|name| (*name).to_owned()).collect();
            let config = AuthConfig { issuers, ..AuthConfig::new(KeySource::Pem(Vec::new())) };
            check_claims(&object(json!({"iss": issuer, "exp": 1})), &config, Some(discovered), Timestamp(0)).is_ok()
        };
        assert!(is_accepted("a", &[], "a") && is_accepted("b", &["b"], "a") && is_accepted(GOOGLE.1, &[], GOOGLE.0));
        assert!(!is_accepted("a/", &[], "a") && !is_accepted("a", &["b"], "a") && !is_accepted("a", &[], "https://a"));
    }

    #[test]
    fn an_id_token_is_for_one_client_and_one_login() {
        let is_accepted = |claims| check_recipient(&object(claims), "me", "n").is_ok();
        assert!(is_accepted(json!({"aud": "me", "nonce": "n"})) && is_accepted(json!({"aud": ["x", "me"], "azp": "me", "nonce": "n"})));
        assert!(!is_accepted(json!({"aud": "x", "nonce": "n"})) && !is_accepted(json!({"aud": ["x", "me"], "azp": "x", "nonce": "n"})));
        assert!(!is_accepted(json!({"aud": "me", "nonce": "m"})) && !is_accepted(json!({"aud": "me"})));
    }

    #[test]
    fn a_token_needs_one_of_the_bound_audiences() {
        let config = AuthConfig { audiences: vec!["a".to_owned(), "b".to_owned()], ..AuthConfig::new(KeySource::Pem(Vec::new())) };
        let check = |audience: Value| check_claims(&object(json!({"aud": audience, "exp": 1})), &config, None, Timestamp(0));
        for audience in [json!("b"), json!(["a"]), json!(["x", "b"])] {
            assert_eq!(check(audience), Ok(()));
        }
        for audience in [json!("x"), json!(["x"]), json!([]), Value::Null] {
            assert!(matches!(check(audience), Err(TokenError::Audience(_))));
        }
    }

    #[test]
    fn a_token_is_refused_if_it_is_too_large_or_its_algorithm_is_not_listed() {
        let token = |padding: usize| {
            let claims = json!({"padding": "x".repeat(padding)});
            format!("{}.{}.{}", encode(r#"{"alg": "RS256"}"#), encode(claims.to_string()), encode("signature"))
        };
        let parse = |padding, name| UnverifiedToken::parse(&token(padding), &[SignatureAlgorithm::named(name).unwrap()]).map(drop);
        assert_eq!(parse(40_000, "RS256"), Ok(()));
        assert_eq!(parse(50_000, "RS256"), Err(TokenError::Malformed));
        assert!(matches!(parse(0, "ES256"), Err(TokenError::Algorithm(_))));
    }
}
