//! Reads Docker's `config.json`, which `docker login` writes.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserialize;

use super::{Credentials, find_registry};
use pannier_util::text_file;

/// The name of Docker Hub in this file and for credential helpers.
pub const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DockerConfig {
    auths: Option<BTreeMap<String, Auth>>,
    cred_helpers: Option<BTreeMap<String, String>>,
    creds_store: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Auth {
    /// `username:password` in base64.
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
    registrytoken: Option<String>,
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Auth(..)")
    }
}

impl DockerConfig {
    /// Reads the file. A missing file counts as empty.
    pub fn read(path: &Path) -> Result<Self, String> {
        let error = |reason: String| format!("cannot read the credentials in {}: {reason}", path.display());
        match text_file::read_lossy(path) {
            Ok(content) if content.trim().is_empty() => Ok(Self::default()),
            // The parser's message may quote secrets from the file, so only the position is reported.
            Ok(content) => serde_json::from_str(&content)
                .map_err(|fault| error(format!("invalid JSON at line {}, column {}", fault.line(), fault.column()))),
            Err(fault) if fault.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(fault) => Err(error(fault.to_string())),
        }
    }

    /// The credential helper for this registry.
    pub fn helper(&self, registry: &str) -> Option<&str> {
        // An empty name exempts a registry from the general helper.
        let own = self.cred_helpers.as_ref().and_then(|helpers| find_registry(helpers, registry));
        own.or(self.creds_store.as_ref()).map(String::as_str).filter(|helper| !helper.is_empty())
    }

    pub fn credentials(&self, registry: &str) -> Option<Credentials> {
        let auth = find_registry(self.auths.as_ref()?, registry)?;
        let given = |field: &Option<String>| field.clone().filter(|value| !value.is_empty());
        if let Some(token) = given(&auth.registrytoken) {
            return Some(Credentials::RegistryToken(token));
        }
        if let Some(token) = given(&auth.identitytoken) {
            return Some(Credentials::IdentityToken(token));
        }
        let Some(encoded) = given(&auth.auth) else {
            return Some(Credentials::Password { username: given(&auth.username)?, password: given(&auth.password).unwrap_or_default() });
        };
        // `base64` wraps lines, and `echo` adds a line end.
        let encoded: String = encoded.chars().filter(|c| !c.is_whitespace() && *c != '=').collect();
        let decoded = String::from_utf8(STANDARD_NO_PAD.decode(encoded).ok()?).ok()?;
        let (username, password) = decoded.trim_end_matches(['\0', '\r', '\n']).split_once(':')?;
        Some(Credentials::Password { username: username.to_owned(), password: password.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_found_under_all_spellings_of_a_registry() {
        let config: DockerConfig = serde_json::from_str(
            r#"{"auths": {"https://index.docker.io/v1/": {"auth": "bWU6c2U6Y3JldA=="}, "ghcr.io": {"identitytoken": "t"}, "https://quay.io": {"username": "u", "password": "p"}, "empty": {}},
                "credHelpers": {"123.ecr.aws": "ecr-login"}, "unknown": 1}"#,
        )
        .expect("valid");
        let password =
            |username: &str, password: &str| Some(Credentials::Password { username: username.into(), password: password.into() });
        assert!(config.credentials("docker.io") == password("me", "se:cret"));
        assert!(config.credentials("registry-1.docker.io") == password("me", "se:cret"));
        assert!(config.credentials("ghcr.io") == Some(Credentials::IdentityToken("t".to_owned())));
        assert!(config.credentials("quay.io") == password("u", "p"));
        assert!(config.credentials("empty").is_none());
        assert!(config.credentials("other").is_none());
        assert_eq!(config.helper("123.ecr.aws"), Some("ecr-login"));
        assert_eq!(config.helper("other"), None);
    }
}
