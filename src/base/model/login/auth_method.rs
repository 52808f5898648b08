//! Auth methods say whose signed tokens prove an identity. Binding rules give rights to identities.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::variable::SealedItems;
use crate::{BindingRuleId, Text};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethod {
    pub name: Text,
    /// A login without the name of a method uses this one. At most one method is the default.
    pub is_default: bool,
    pub token_ttl: Duration,
    pub token_name_format: String,
    pub makes_global_tokens: bool,
    pub config: AuthConfig,
    /// The secrets of an OIDC client. They are encrypted like the items of a variable.
    pub secrets: Option<SealedItems>,
    pub created_at: Timestamp,
    pub modified_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

/// How tokens of the provider are verified and read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthConfig {
    pub keys: KeySource,
    /// PEM. If there are any, they replace the authorities of the machine.
    pub authorities: Vec<String>,
    /// `None` for a method of the type JWT.
    pub oidc: Option<OidcClient>,
    /// A token must have one of these audiences, issuers and algorithms. An empty list allows all.
    pub audiences: Vec<String>,
    pub issuers: Vec<String>,
    pub algorithms: Vec<SignatureAlgorithm>,
    pub expiration_leeway: Duration,
    pub not_before_leeway: Duration,
    /// It is added to both other leeways. `None`: the default.
    pub clock_skew_leeway: Option<Duration>,
    /// From a claim, or a JSON pointer to one, to its name in binding rules.
    pub value_claims: BTreeMap<String, String>,
    pub list_claims: BTreeMap<String, String>,
    pub logs_claims: bool,
}

/// Where the public keys of a provider are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeySource {
    /// The URL of an issuer that supports OIDC discovery.
    Discovery(String),
    /// The URL of a JSON Web Key Set.
    KeySet(String),
    Pem(Vec<String>),
}

/// The cluster as a client of an OIDC provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcClient {
    pub id: String,
    pub has_secret: bool,
    pub assertion: Option<ClientAssertion>,
    pub scopes: Vec<String>,
    pub redirect_uris: Vec<String>,
    pub skips_user_info: bool,
    /// Nomad's `OIDCEnablePKCE`, which is only read back: every login uses PKCE.
    pub enable_pkce: bool,
}

/// A signed token with which the client proves itself, instead of sending a secret (RFC 7523).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAssertion {
    /// Empty: the issuer.
    pub audiences: Vec<String>,
    pub hash: HashAlgorithm,
    /// How the provider finds the public half of the RSA key. `None`: the client's secret is the key of an HMAC.
    pub private_key: Option<KeyReference>,
    pub extra_headers: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyReference {
    Id(String),
    /// By the thumbprint of this certificate in PEM.
    Sha1Of(String),
    Sha256Of(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HashAlgorithm {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignatureAlgorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

/// Gives a role, a policy or all rights to the identities of an auth method that its selector matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    pub id: BindingRuleId,
    pub description: String,
    pub method: Text,
    /// A filter expression. An empty one matches every identity.
    pub selector: String,
    pub binding: Binding,
    pub created_at: Timestamp,
    pub modified_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The names may contain `${value.NAME}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Binding {
    Role(String),
    Policy(String),
    Management,
}

impl AuthMethod {
    pub fn type_name(&self) -> &'static str {
        if self.config.oidc.is_some() { "OIDC" } else { "JWT" }
    }
}

impl AuthConfig {
    /// A JWT method that accepts every token which one of the keys has signed.
    pub fn new(keys: KeySource) -> Self {
        Self {
            keys,
            authorities: Vec::new(),
            oidc: None,
            audiences: Vec::new(),
            issuers: Vec::new(),
            algorithms: Vec::new(),
            expiration_leeway: Duration::ZERO,
            not_before_leeway: Duration::ZERO,
            clock_skew_leeway: None,
            value_claims: BTreeMap::new(),
            list_claims: BTreeMap::new(),
            logs_claims: false,
        }
    }
}

impl ClientAssertion {
    pub fn algorithm_name(&self) -> String {
        let bits = match self.hash {
            HashAlgorithm::Sha256 => 256,
            HashAlgorithm::Sha384 => 384,
            HashAlgorithm::Sha512 => 512,
        };
        format!("{}{bits}", if self.private_key.is_some() { "RS" } else { "HS" })
    }
}

impl SignatureAlgorithm {
    pub const ALL: [Self; 9] =
        [Self::Rs256, Self::Rs384, Self::Rs512, Self::Ps256, Self::Ps384, Self::Ps512, Self::Es256, Self::Es384, Self::EdDsa];

    /// The name in the header of a token.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::EdDsa => "EdDSA",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        // RFC 9864 has renamed EdDSA.
        if name == "Ed25519" { Some(Self::EdDsa) } else { Self::ALL.into_iter().find(|algorithm| algorithm.name() == name) }
    }
}
