//! Registries: their configuration, and the part of the registry protocol that is needed to pull images.
//!
//! The protocol's client is part of this project. `oci-client` has no resume, retries, mirrors or support for Docker's credentials, so most
//! of this code would still be needed, and it depends on `reqwest` as well.

mod authentication;
mod challenge;
mod client;
mod credentials;
mod docker_config;
mod endpoint;
mod rejection;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) use client::{Clients, Repository};
pub(crate) use credentials::{Login, Logins};
pub(crate) use endpoint::Endpoint;
use endpoint::registry_of;

/// The node's settings for registries.
#[derive(Debug, Clone, PartialEq)]
pub struct RegistryConfig {
    /// Settings by host, with the port if image names include one: `docker.io`, `registry.example:5000`.
    pub registries: BTreeMap<String, RegistryOptions>,
    /// Docker's `config.json`, used for `auths`, `credHelpers` and `credsStore`. Read for each pull. `None`: the file of this user is read
    /// if a registry demands credentials.
    pub docker_config: Option<PathBuf>,
    /// The suffix of a program `docker-credential-<suffix>`, which is asked for credentials that are not configured elsewhere.
    pub credential_helper: Option<String>,
    /// How long a registry may send nothing before the request is repeated.
    pub inactivity: Duration,
    /// The number of attempts for a request.
    pub tries: u32,
}

impl Default for RegistryConfig {
    fn default() -> Self {
        Self { registries: BTreeMap::new(), docker_config: None, credential_helper: None, inactivity: Duration::from_secs(60), tries: 5 }
    }
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct RegistryOptions {
    /// Whether to use HTTP without TLS. By default, this is the case only for loopback addresses.
    pub plain_http: Option<bool>,
    /// A PEM file with certificates to trust in addition to those of the system.
    pub ca: Option<PathBuf>,
    pub credentials: Option<Credentials>,
    /// Registries (host and port, or a URL) to try first, in this order. Their own settings are in [`RegistryConfig::registries`].
    pub mirrors: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credentials {
    Password {
        username: String,
        password: String,
    },
    /// The token that `docker login` stores for some registries instead of a password.
    IdentityToken(String),
    /// A token that is sent to the registry as it is.
    RegistryToken(String),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials(..)")
    }
}

impl RegistryConfig {
    /// The servers to try for an image of `registry`: its mirrors, then the registry itself.
    pub(crate) fn endpoints(&self, registry: &str) -> Vec<Endpoint> {
        let mirrors = self.options(registry).into_iter().flat_map(|options| &options.mirrors);
        mirrors.map(|mirror| Endpoint::of_mirror(self, mirror)).chain([Endpoint::of_registry(self, registry)]).collect()
    }

    fn options(&self, host: &str) -> Option<&RegistryOptions> {
        find_registry(&self.registries, host)
    }
}

/// The value for a registry, under its own name or under another spelling.
fn find_registry<'a, T>(values: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    values.get(host).or_else(|| values.iter().find(|(key, _)| registry_of(key) == registry_of(host)).map(|(_, value)| value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_reached_without_tls_unless_configured() {
        let options =
            |plain_http: Option<bool>, ca: Option<&str>| RegistryOptions { plain_http, ca: ca.map(PathBuf::from), ..Default::default() };
        let config = RegistryConfig {
            registries: BTreeMap::from([
                ("lab:5000".to_owned(), options(Some(true), None)),
                ("localhost:5001".to_owned(), options(None, Some("/ca.pem"))),
            ]),
            ..Default::default()
        };
        for (host, url) in [
            ("docker.io", "https://registry-1.docker.io"),
            ("127.0.0.1:5000", "http://127.0.0.1:5000"),
            ("[::1]:5000", "http://[::1]:5000"),
            ("localhost", "http://localhost"),
            ("localhost:5001", "https://localhost:5001"),
            ("localhost.example", "https://localhost.example"),
            ("lab:5000", "http://lab:5000"),
        ] {
            assert_eq!(Endpoint::of_registry(&config, host).api, format!("{url}/v2"));
        }
    }

    #[test]
    fn credentials_are_not_printed() {
        let credentials = Credentials::Password { username: "me".to_owned(), password: "secret".to_owned() };
        assert!(!format!("{credentials:?}").contains("secret"));
    }
}
