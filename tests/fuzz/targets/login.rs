//! What a login reads from callers and providers: the input as a token, as a key in PEM, as a key set, and as claims.

use pannier::model::auth_method::{AuthConfig, KeySource};
use pannier::util::clock::Timestamp;
use pannier_login::keys::Key;
use pannier_login::token::{UnverifiedToken, check_claims};
use pannier_login::{Identity, interpolate};
use serde_json::Value;

pub fn run(text: &str) {
    // A token may follow its keys after a NUL.
    let (document, token) = text.split_once('\0').unwrap_or((text, text));
    let json: Value = serde_json::from_str(document).unwrap_or_default();
    let keys: Vec<Key> = Key::from_set(&json).into_iter().chain(Key::from_pem(document)).collect();
    if let Ok(token) = UnverifiedToken::parse(token, &[]) {
        let _ = token.verify(&keys);
        assert!(token.verify(&[]).is_err());
    }
    let Some(claims) = json.as_object() else { return };
    let mappings = |claims: [&str; 2]| claims.iter().map(|claim| ((*claim).to_owned(), claim.replace('/', ""))).collect();
    let config = AuthConfig {
        audiences: vec!["pannier".to_owned()],
        value_claims: mappings(["sub", "/a/0"]),
        list_claims: mappings(["groups", "/a/b"]),
        ..AuthConfig::new(KeySource::Pem(Vec::new()))
    };
    if check_claims(claims, &config, Some("issuer"), Timestamp(0)).is_ok() {
        assert!(json["iss"] == "issuer" && json["exp"].is_number());
    }
    if let Ok(identity) = Identity::of(claims, &config) {
        let _ = interpolate(token, &|name| identity.variable(name));
    }
}
