//! Converts auth methods between Nomad's flat configuration and the stored form. A field without an effect is an error.

use std::time::Duration;

use pannier_login::ClientSecrets;
use pannier_model::auth_method::{
    AuthConfig, AuthMethod, ClientAssertion, HashAlgorithm, KeyReference, KeySource, OidcClient, SignatureAlgorithm,
};
use pannier_util::go_duration;
use pannier_wire::types::login::{AclAuthMethod, AclAuthMethodConfig, OidcClientAssertion, OidcClientAssertionKey, REDACTED};

pub fn shown(method: &AuthMethod) -> AclAuthMethod {
    AclAuthMethod {
        name: method.name.to_string(),
        r#type: method.type_name().to_owned(),
        token_locality: if method.makes_global_tokens { "global" } else { "local" }.to_owned(),
        token_name_format: method.token_name_format.clone(),
        max_token_ttl: go_duration::format(method.token_ttl),
        default: method.is_default,
        config: Some(shown_config(method.config.clone())),
        create_time: Some(method.created_at.rfc3339()),
        modify_time: Some(method.modified_at.rfc3339()),
        create_index: method.create_index,
        modify_index: method.modify_index,
        warnings: String::new(),
    }
}

fn shown_config(config: AuthConfig) -> AclAuthMethodConfig {
    let client = config.oidc.unwrap_or_default();
    let shown = AclAuthMethodConfig {
        oidc_client_id: client.id,
        oidc_client_secret: if client.has_secret { REDACTED } else { "" }.to_owned(),
        oidc_client_assertion: client.assertion.map(shown_assertion),
        oidc_enable_pkce: client.enable_pkce,
        oidc_disable_user_info: client.skips_user_info,
        oidc_scopes: client.scopes,
        allowed_redirect_uris: client.redirect_uris,
        bound_audiences: config.audiences,
        bound_issuer: config.issuers,
        signing_algs: config.algorithms.iter().map(|algorithm| algorithm.name().to_owned()).collect(),
        expiration_leeway: go_duration::format(config.expiration_leeway),
        not_before_leeway: go_duration::format(config.not_before_leeway),
        clock_skew_leeway: match config.clock_skew_leeway {
            Some(Duration::ZERO) => "-1s".to_owned(),
            other => go_duration::format(other.unwrap_or_default()),
        },
        claim_mappings: config.value_claims,
        list_claim_mappings: config.list_claims,
        verbose_logging: config.logs_claims,
        ..AclAuthMethodConfig::default()
    };
    match config.keys {
        KeySource::Discovery(url) => AclAuthMethodConfig { oidc_discovery_url: url, discovery_ca_pem: config.authorities, ..shown },
        KeySource::KeySet(url) => AclAuthMethodConfig { jwks_url: url, jwks_ca_cert: config.authorities.concat(), ..shown },
        KeySource::Pem(keys) => AclAuthMethodConfig { jwt_validation_pub_keys: keys, ..shown },
    }
}

fn shown_assertion(assertion: ClientAssertion) -> OidcClientAssertion {
    let key = |reference: KeyReference| {
        let (header, key_id, pem_cert) = match reference {
            KeyReference::Id(id) => ("kid", id, String::new()),
            KeyReference::Sha1Of(pem) => ("x5t", String::new(), pem),
            KeyReference::Sha256Of(pem) => ("x5t#S256", String::new(), pem),
        };
        OidcClientAssertionKey { pem_key: REDACTED.to_owned(), key_id_header: header.to_owned(), key_id, pem_cert, ..Default::default() }
    };
    OidcClientAssertion {
        key_source: if assertion.private_key.is_some() { "private_key" } else { "client_secret" }.to_owned(),
        key_algorithm: assertion.algorithm_name(),
        audience: assertion.audiences,
        private_key: assertion.private_key.map(key),
        extra_headers: assertion.extra_headers,
    }
}

/// Replaces `secrets` with those in `config`, except where it says `redacted`.
pub fn stored_config(type_name: &str, config: AclAuthMethodConfig, secrets: &mut ClientSecrets) -> Result<AuthConfig, String> {
    let is_oidc = match type_name.to_uppercase().as_str() {
        "OIDC" => true,
        "JWT" => false,
        _ => return Err(format!("invalid token type {type_name:?}: Type must be OIDC or JWT")),
    };
    check_unused_fields(&config, is_oidc)?;
    let private_key = config.oidc_client_assertion.as_ref().and_then(|assertion| assertion.private_key.as_ref());
    update_secret("PemKey", private_key.map_or("", |key| key.pem_key.as_str()), &mut secrets.private_key)?;
    update_secret("OIDCClientSecret", &config.oidc_client_secret, &mut secrets.client_secret)?;
    let (keys, authorities) = match (config.oidc_discovery_url.is_empty(), config.jwks_url.is_empty(), config.jwt_validation_pub_keys.len())
    {
        (false, true, 0) => (KeySource::Discovery(config.oidc_discovery_url), config.discovery_ca_pem),
        (true, false, 0) => (KeySource::KeySet(config.jwks_url), Vec::from_iter(Some(config.jwks_ca_cert).filter(|pem| !pem.is_empty()))),
        (true, true, 1..) => (KeySource::Pem(config.jwt_validation_pub_keys), Vec::new()),
        _ if is_oidc => return Err("missing OIDCDiscoveryURL".to_owned()),
        _ => return Err("a JWT method needs exactly one of OIDCDiscoveryURL, JWKSURL and JWTValidationPubKeys".to_owned()),
    };
    let client = OidcClient {
        id: config.oidc_client_id,
        has_secret: !secrets.client_secret.is_empty(),
        assertion: config.oidc_client_assertion.map(stored_assertion).transpose().map_err(|why| format!("OIDCClientAssertion: {why}"))?,
        scopes: config.oidc_scopes,
        redirect_uris: config.allowed_redirect_uris,
        skips_user_info: config.oidc_disable_user_info,
        enable_pkce: config.oidc_enable_pkce,
    };
    let algorithm = |name: &String| {
        let supported = || SignatureAlgorithm::ALL.map(SignatureAlgorithm::name).join(", ");
        SignatureAlgorithm::named(name).ok_or_else(|| format!("SigningAlgs: {name:?} is not one of {}", supported()))
    };
    Ok(AuthConfig {
        keys,
        authorities,
        oidc: is_oidc.then_some(client),
        audiences: config.bound_audiences,
        issuers: config.bound_issuer,
        algorithms: config.signing_algs.iter().map(algorithm).collect::<Result<_, _>>()?,
        expiration_leeway: leeway("ExpirationLeeway", &config.expiration_leeway)?.unwrap_or_default(),
        not_before_leeway: leeway("NotBeforeLeeway", &config.not_before_leeway)?.unwrap_or_default(),
        clock_skew_leeway: leeway("ClockSkewLeeway", &config.clock_skew_leeway)?,
        value_claims: config.claim_mappings,
        list_claims: config.list_claim_mappings,
        logs_claims: config.verbose_logging,
    })
}

fn check_unused_fields(config: &AclAuthMethodConfig, is_oidc: bool) -> Result<(), String> {
    let (oidc, jwt) = (("the type OIDC", is_oidc), ("the type JWT", !is_oidc));
    let fields = [
        ("JWKSURL", !config.jwks_url.is_empty(), jwt),
        ("JWTValidationPubKeys", !config.jwt_validation_pub_keys.is_empty(), jwt),
        ("JWKSCACert", !config.jwks_ca_cert.is_empty(), ("JWKSURL", !config.jwks_url.is_empty())),
        ("DiscoveryCaPem", !config.discovery_ca_pem.is_empty(), ("OIDCDiscoveryURL", !config.oidc_discovery_url.is_empty())),
        ("OIDCClientID", !config.oidc_client_id.is_empty(), oidc),
        ("OIDCClientSecret", !config.oidc_client_secret.is_empty(), oidc),
        ("OIDCClientAssertion", config.oidc_client_assertion.is_some(), oidc),
        ("OIDCEnablePKCE", config.oidc_enable_pkce, oidc),
        ("OIDCDisableUserInfo", config.oidc_disable_user_info, oidc),
        ("OIDCScopes", !config.oidc_scopes.is_empty(), oidc),
        ("AllowedRedirectURIs", !config.allowed_redirect_uris.is_empty(), oidc),
    ];
    match fields.iter().find(|(_, is_set, (_, is_met))| *is_set && !is_met) {
        Some((field, _, (condition, _))) => Err(format!("{field} only has an effect with {condition}: leave it out")),
        None => Ok(()),
    }
}

fn update_secret(field: &str, given: &str, stored: &mut String) -> Result<(), String> {
    if given != REDACTED {
        given.clone_into(stored);
    } else if stored.is_empty() {
        return Err(format!("{field} is {REDACTED:?}, but this cluster has no such secret to keep: send the secret itself"));
    }
    Ok(())
}

/// `None` if it is not set or 0. A negative leeway is none.
fn leeway(field: &str, text: &str) -> Result<Option<Duration>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let duration = go_duration::parse(text.trim_start_matches('-')).map_err(|error| format!("{field}: {error}"))?;
    Ok((!duration.is_zero()).then_some(if text.starts_with('-') { Duration::ZERO } else { duration }))
}

fn stored_assertion(assertion: OidcClientAssertion) -> Result<ClientAssertion, &'static str> {
    let (family, private_key) = match (assertion.key_source.as_str(), assertion.private_key) {
        ("client_secret", None) => ("HS", None),
        ("private_key", Some(key)) => ("RS", Some(key_reference(key)?)),
        ("nomad", _) => return Err("the KeySource nomad is not supported: use private_key with a key of its own"),
        _ => return Err("KeySource must be private_key with PrivateKey, or client_secret without it"),
    };
    let hash = match assertion.key_algorithm.strip_prefix(family) {
        None if assertion.key_algorithm.is_empty() => HashAlgorithm::Sha256,
        Some("256") => HashAlgorithm::Sha256,
        Some("384") => HashAlgorithm::Sha384,
        Some("512") => HashAlgorithm::Sha512,
        _ => return Err("KeyAlgorithm must be RS256, RS384 or RS512 for private_key, and HS256, HS384 or HS512 for client_secret"),
    };
    Ok(ClientAssertion { audiences: assertion.audience, hash, private_key, extra_headers: assertion.extra_headers })
}

fn key_reference(key: OidcClientAssertionKey) -> Result<KeyReference, &'static str> {
    if !key.pem_key_file.is_empty() || !key.pem_cert_file.is_empty() {
        return Err("files on the servers are not supported: put their contents into PemKey and PemCert; the key is stored encrypted");
    }
    match (key.key_id_header.as_str(), key.key_id.is_empty(), key.pem_cert.is_empty()) {
        ("" | "kid", false, true) => Ok(KeyReference::Id(key.key_id)),
        ("x5t", true, false) => Ok(KeyReference::Sha1Of(key.pem_cert)),
        ("" | "x5t#S256", true, false) => Ok(KeyReference::Sha256Of(key.pem_cert)),
        _ => Err("PrivateKey needs either KeyID, with the KeyIDHeader kid, or PemCert, with x5t or x5t#S256"),
    }
}
