//! The block `vault` of the agent's configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;

use pannier_model::workload_identity::VaultIdentity;
use pannier_util::settings;

/// Nomad's default.
const DEFAULT_ADDRESS: &str = "https://vault.service.consul:8200";

settings! {
    pub struct VaultOptions {
        /// Whether tasks with a `vault` block use Vault instead of variables.
        pub enabled: bool = false;
        /// Address of Vault, as the agent reaches it.
        pub address: String = DEFAULT_ADDRESS.to_owned(), from parse_address;
        /// Must be `default`: an agent uses one Vault.
        pub name: String = "default".to_owned(), from parse_name;
        /// Vault namespace for tasks that name none.
        pub namespace: String = String::new();
        /// Path of the JWT auth method at which tasks log in.
        pub jwt_auth_backend_path: String = "jwt-nomad".to_owned();
        /// Role for tasks that name none; by default that of the auth method.
        pub create_from_role: String = String::new();
        /// File with the authorities to trust; by default the system's.
        pub ca_file: Option<PathBuf> = None, from parse_path;
        /// Directory with such files.
        pub ca_path: Option<PathBuf> = None, from parse_path;
        /// File with a certificate that the agent shows to Vault.
        pub cert_file: Option<PathBuf> = None, from parse_path;
        /// File with the key of that certificate.
        pub key_file: Option<PathBuf> = None, from parse_path;
        /// Name in Vault's certificate; by default the host of `address`.
        pub tls_server_name: String = String::new();
        /// Whether to accept any certificate.
        pub tls_skip_verify: bool = false;
        pub default_identity: DefaultIdentity = DefaultIdentity::default();
    }
}

settings! {
    pub struct DefaultIdentity {
        /// On servers: audiences of the login token; by default `vault.io`.
        pub aud: Vec<String> = Vec::new();
        /// On servers: lifetime of that token.
        pub ttl: Duration = VaultIdentity::default().ttl;
        /// On servers: further claims, with values such as `${job.id}`.
        pub extra_claims: BTreeMap<String, String> = BTreeMap::new();
    }
}

impl VaultOptions {
    pub fn identity(&self) -> VaultIdentity {
        let DefaultIdentity { aud, ttl, extra_claims } = &self.default_identity;
        let default = VaultIdentity::default();
        VaultIdentity {
            audiences: if aud.is_empty() { default.audiences } else { aud.iter().map(|audience| audience.as_str().into()).collect() },
            ttl: if ttl.is_zero() { default.ttl } else { *ttl },
            extra_claims: extra_claims.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into())).collect(),
        }
    }
}

fn parse_address(text: String) -> Result<String, &'static str> {
    let is_valid = |url: &Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none();
    match Url::parse(&text) {
        Ok(url) if is_valid(&url) => Ok(text),
        _ => Err("expected an address without a password, such as https://vault.example.org:8200"),
    }
}

fn parse_name(name: String) -> Result<String, &'static str> {
    if name == "default" { Ok(name) } else { Err("an agent uses one Vault, whose name is \"default\"") }
}

/// Generated files often have an empty text instead of a missing key.
fn parse_path(text: String) -> Result<Option<PathBuf>, std::convert::Infallible> {
    Ok(Some(text).filter(|text| !text.is_empty()).map(PathBuf::from))
}
