//! Checks the configuration of an auth method before it is stored. The provider is not asked.

use std::collections::{BTreeMap, BTreeSet};

use crate::keys::Key;
use crate::{ClientSecrets, assertion, http};
use pannier_model::auth_method::{AuthConfig, KeySource};
use pannier_util::clock::Timestamp;

/// The error names the field in Nomad's terms.
pub fn validate(config: &AuthConfig, secrets: &ClientSecrets) -> Result<(), String> {
    match &config.keys {
        KeySource::Discovery(url) => check_url(("OIDCDiscoveryURL", url), ("DiscoveryCaPem", &config.authorities))?,
        KeySource::KeySet(url) => check_url(("JWKSURL", url), ("JWKSCACert", &config.authorities))?,
        KeySource::Pem(all) => {
            if let Some(position) = all.iter().position(|pem| Key::from_pem(pem).is_none()) {
                return Err(format!(
                    "JWTValidationPubKeys[{position}] must be a PUBLIC KEY or CERTIFICATE in PEM: RSA with 2048 bits or more, P-256, \
                     P-384 or Ed25519"
                ));
            }
        }
    }
    check_mappings("ClaimMappings", &config.value_claims)?;
    check_mappings("ListClaimMappings", &config.list_claims)?;
    let Some(client) = &config.oidc else { return Ok(()) };
    if client.id.is_empty() {
        return Err("missing OIDCClientID".to_owned());
    }
    if client.redirect_uris.is_empty() {
        return Err("missing AllowedRedirectURIs: the command line needs http://localhost:4649/oidc/callback".to_owned());
    }
    let Some(assertion) = &client.assertion else { return Ok(()) };
    assertion::sign(assertion, secrets, &client.id, "", Timestamp(0)).map(drop).map_err(|problem| format!("OIDCClientAssertion: {problem}"))
}

/// The risks of a valid configuration.
pub fn warnings(config: &AuthConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if config.oidc.is_none() && config.audiences.is_empty() {
        warnings
            .push("BoundAudiences is empty: every token of this issuer is accepted, also one that was made for another service".to_owned());
    }
    if let KeySource::Discovery(url) | KeySource::KeySet(url) = &config.keys
        && http::parse_url(url).is_some_and(|url| url.scheme() == "http")
        && !http::is_loopback(url)
    {
        warnings.push("the provider's URL is not HTTPS: whoever can change that traffic can log in as anybody".to_owned());
    }
    warnings
}

fn check_url((field, url): (&str, &String), (authorities_field, authorities): (&str, &Vec<String>)) -> Result<(), String> {
    if http::parse_url(url).is_none_or(|url| url.password().is_some()) {
        return Err(format!("{field} must be an address that begins with https://, without a password"));
    }
    if authorities.is_empty() {
        return Ok(());
    }
    http::client(url, authorities).map(drop).map_err(|error| format!("{authorities_field}: {error}"))
}

fn check_mappings(field: &str, mappings: &BTreeMap<String, String>) -> Result<(), String> {
    let mut names = BTreeSet::new();
    match mappings.values().find(|name| name.is_empty() || !names.insert(*name)) {
        Some(name) => Err(format!("{field} needs a different, non-empty name for each claim, and has {name:?}")),
        None => Ok(()),
    }
}
