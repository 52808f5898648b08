//! Auth methods, binding rules and logins, under Nomad's names. The types with secrets do not implement `Debug`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{duration, null_as_default};

/// What a secret reads back as. An update with this text keeps the secret.
pub const REDACTED: &str = "redacted";

/// A way to log in. An update keeps the fields that it leaves empty, except `Default`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AclAuthMethod {
    #[serde(deserialize_with = "null_as_default")]
    pub name: String,
    /// `OIDC` or `JWT`.
    #[serde(deserialize_with = "null_as_default")]
    pub r#type: String,
    /// `local` or `global`.
    #[serde(deserialize_with = "null_as_default")]
    pub token_locality: String,
    #[serde(deserialize_with = "null_as_default")]
    pub token_name_format: String,
    /// How long the tokens of logins are valid, such as `8h`.
    #[serde(rename = "MaxTokenTTL", deserialize_with = "duration::nonzero_text")]
    pub max_token_ttl: String,
    pub default: bool,
    pub config: Option<AclAuthMethodConfig>,
    pub create_time: Option<String>,
    pub modify_time: Option<String>,
    pub create_index: u64,
    pub modify_index: u64,
    /// Only in the response to a write.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warnings: String,
}

/// How the tokens of a provider are verified and read.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AclAuthMethodConfig {
    /// Only for JWT, instead of discovery: public keys or certificates in PEM.
    #[serde(rename = "JWTValidationPubKeys", deserialize_with = "null_as_default")]
    pub jwt_validation_pub_keys: Vec<String>,
    /// Only for JWT, instead of discovery: the address of the keys.
    #[serde(rename = "JWKSURL", deserialize_with = "null_as_default")]
    pub jwks_url: String,
    /// The CA certificates for `JWKSURL`, in PEM.
    #[serde(rename = "JWKSCACert", deserialize_with = "null_as_default")]
    pub jwks_ca_cert: String,
    /// The provider's issuer. A slash at the end makes no difference.
    #[serde(rename = "OIDCDiscoveryURL", deserialize_with = "null_as_default")]
    pub oidc_discovery_url: String,
    /// CA certificates in PEM, which replace the machine's for this provider.
    #[serde(deserialize_with = "null_as_default")]
    pub discovery_ca_pem: Vec<String>,
    /// The id of the client at the provider.
    #[serde(rename = "OIDCClientID", deserialize_with = "null_as_default")]
    pub oidc_client_id: String,
    /// Empty for a public client. It reads back as `redacted`, and an update with that text keeps it.
    #[serde(rename = "OIDCClientSecret", deserialize_with = "null_as_default")]
    pub oidc_client_secret: String,
    /// Authenticates the client with a signed token instead of its secret.
    #[serde(rename = "OIDCClientAssertion")]
    pub oidc_client_assertion: Option<OidcClientAssertion>,
    /// Every login uses PKCE, whatever this is.
    #[serde(rename = "OIDCEnablePKCE")]
    pub oidc_enable_pkce: bool,
    /// Do not ask the userinfo endpoint for the claims that the ID token lacks.
    #[serde(rename = "OIDCDisableUserInfo")]
    pub oidc_disable_user_info: bool,
    /// The scopes besides `openid`.
    #[serde(rename = "OIDCScopes", deserialize_with = "null_as_default")]
    pub oidc_scopes: Vec<String>,
    /// Where the browser may return to. On loopback, any port is allowed.
    #[serde(rename = "AllowedRedirectURIs", deserialize_with = "null_as_default")]
    pub allowed_redirect_uris: Vec<String>,
    /// `aud` must have one of these. With OIDC, it must also have the client's id.
    #[serde(deserialize_with = "null_as_default")]
    pub bound_audiences: Vec<String>,
    /// `iss` must be one of these. Empty: the issuer from discovery, or else any.
    #[serde(deserialize_with = "null_as_default")]
    pub bound_issuer: Vec<String>,
    /// Empty: all of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 and `EdDSA`.
    #[serde(deserialize_with = "null_as_default")]
    pub signing_algs: Vec<String>,
    /// More tolerance for `exp`. A token without `exp` is refused.
    #[serde(deserialize_with = "duration::nonzero_text")]
    pub expiration_leeway: String,
    /// More tolerance for `nbf` and `iat`.
    #[serde(deserialize_with = "duration::nonzero_text")]
    pub not_before_leeway: String,
    /// The tolerance for `exp`, `nbf` and `iat`. One minute if it is 0, and none if it is negative.
    #[serde(deserialize_with = "duration::nonzero_text")]
    pub clock_skew_leeway: String,
    /// `{"CLAIM": "NAME"}` maps a string, number or boolean to `value.NAME`. A claim that begins with `/` is a JSON pointer.
    #[serde(deserialize_with = "null_as_default")]
    pub claim_mappings: BTreeMap<String, String>,
    /// The same for lists, as `list.NAME`.
    #[serde(deserialize_with = "null_as_default")]
    pub list_claim_mappings: BTreeMap<String, String>,
    /// The leader logs the claims of each login, and why logins fail.
    pub verbose_logging: bool,
}

/// A signed token with which the cluster proves itself to the provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct OidcClientAssertion {
    /// Empty: the issuer.
    #[serde(deserialize_with = "null_as_default")]
    pub audience: Vec<String>,
    /// `private_key` or `client_secret`.
    #[serde(deserialize_with = "null_as_default")]
    pub key_source: String,
    /// RS256, RS384 or RS512 for `private_key`; HS256, HS384 or HS512 for `client_secret`.
    #[serde(deserialize_with = "null_as_default")]
    pub key_algorithm: String,
    pub private_key: Option<OidcClientAssertionKey>,
    /// Further headers of the signed token.
    #[serde(deserialize_with = "null_as_default")]
    pub extra_headers: BTreeMap<String, String>,
}

/// An RSA key, with its id or its certificate.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct OidcClientAssertionKey {
    /// It reads back as `redacted`.
    #[serde(deserialize_with = "null_as_default")]
    pub pem_key: String,
    /// Refused.
    #[serde(deserialize_with = "null_as_default")]
    pub pem_key_file: String,
    /// `kid`, `x5t` or `x5t#S256`.
    #[serde(rename = "KeyIDHeader", deserialize_with = "null_as_default")]
    pub key_id_header: String,
    #[serde(rename = "KeyID", deserialize_with = "null_as_default")]
    pub key_id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub pem_cert: String,
    /// Refused.
    #[serde(deserialize_with = "null_as_default")]
    pub pem_cert_file: String,
}

/// An auth method in a list, which everybody may read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AclAuthMethodListStub {
    pub name: String,
    pub r#type: String,
    pub default: bool,
    pub create_index: u64,
    pub modify_index: u64,
}

/// Gives rights to some of those who log in with an auth method. An update keeps the fields that it leaves empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AclBindingRule {
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    #[serde(deserialize_with = "null_as_default")]
    pub description: String,
    #[serde(deserialize_with = "null_as_default")]
    pub auth_method: String,
    /// A filter expression over `value.NAME` and `list.NAME`. An empty one matches everybody.
    #[serde(deserialize_with = "null_as_default")]
    pub selector: String,
    /// `role`, `policy` or `management`.
    #[serde(deserialize_with = "null_as_default")]
    pub bind_type: String,
    /// It may contain `${value.NAME}`.
    #[serde(deserialize_with = "null_as_default")]
    pub bind_name: String,
    pub create_time: Option<String>,
    pub modify_time: Option<String>,
    pub create_index: u64,
    pub modify_index: u64,
    /// Only in the response to a write.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warnings: String,
}

/// A login with a JSON Web Token.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["AuthMethodName", "LoginToken"])))]
pub struct AclLoginRequest {
    #[serde(deserialize_with = "null_as_default")]
    pub auth_method_name: String,
    #[serde(deserialize_with = "null_as_default")]
    pub login_token: String,
}

/// Both requests of an OIDC login. The first has no `State`, `Code` and `Iss`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["AuthMethodName", "RedirectURI", "ClientNonce"])))]
pub struct OidcLoginRequest {
    #[serde(deserialize_with = "null_as_default")]
    pub auth_method_name: String,
    #[serde(rename = "RedirectURI", deserialize_with = "null_as_default")]
    pub redirect_uri: String,
    /// A random text that only the client knows.
    #[serde(deserialize_with = "null_as_default")]
    pub client_nonce: String,
    #[serde(deserialize_with = "null_as_default")]
    pub state: String,
    #[serde(deserialize_with = "null_as_default")]
    pub code: String,
    #[serde(deserialize_with = "null_as_default")]
    pub iss: String,
}

/// The address of the provider's login page.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct OidcAuthUrl {
    #[serde(rename = "AuthURL")]
    pub auth_url: String,
}

/// The provider's response to a login is an error (RFC 6749, section 4.1.2.1).
#[derive(Debug, thiserror::Error)]
#[error("the provider has refused the login: {0:?}")]
pub struct ProviderRefusal(String);

impl OidcLoginRequest {
    /// The first request.
    pub fn new(auth_method_name: String, redirect_uri: String) -> Self {
        let client_nonce = format!("{:032x}", pannier_util::random::random_u128());
        Self { auth_method_name, redirect_uri, client_nonce, ..Self::default() }
    }

    /// The second request, from the query with which the provider has redirected the browser.
    pub fn with_callback(self, query: &str) -> Result<Self, ProviderRefusal> {
        let parameters = pannier_util::query_string::parse(query).unwrap_or_default();
        let value = |wanted: &str| parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone()).unwrap_or_default();
        if !value("error").is_empty() {
            return Err(ProviderRefusal(format!("{} {}", value("error"), value("error_description")).trim().to_owned()));
        }
        Ok(Self { state: value("state"), code: value("code"), iss: value("iss"), ..self })
    }
}
