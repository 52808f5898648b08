//! The requests to Vault's HTTP API.

use std::collections::BTreeMap;
use std::sync::Mutex;

use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::VaultOptions;
use super::connection::{Connection, WrongSetting};
use pannier_util::blocking;
use pannier_util::sync::lock;

/// Vault's own limit for a request, and so for a secret.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// A proxy in front of Vault may answer with a whole page.
const MAX_MESSAGE_CHARS: usize = 300;

#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    /// Vault is unreachable, sealed or overloaded.
    #[error("{address} does not serve requests: {problem}")]
    Away { address: String, problem: String },
    /// Vault works, but something behind this path does not, such as a database.
    #[error("Vault has failed: {0}")]
    Failed(String),
    #[error("Vault has nothing at this path")]
    NotFound,
    #[error("Vault does not know the token any more")]
    InvalidToken,
    #[error("Vault refuses it: {0}")]
    Refused(String),
    #[error(transparent)]
    Setting(#[from] WrongSetting),
}

impl VaultError {
    /// Whether the same request may succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Away { .. } | Self::Failed(_) | Self::Setting(_))
    }
}

/// What a template or a `secret` block asks for. It has no `Debug`, because parameters may be passwords.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Request {
    /// The path may end with a query, such as `?version=2`.
    Read(String),
    Write(String, BTreeMap<String, String>),
    List(String),
}

impl Request {
    pub fn path(&self) -> &str {
        let (Self::Read(path) | Self::Write(path, _) | Self::List(path)) = self;
        path
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    pub lease_id: String,
    /// In seconds.
    pub lease_duration: u64,
    pub renewable: bool,
    pub data: Option<Map<String, Value>>,
    pub auth: Option<Token>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Token {
    pub client_token: String,
    /// In seconds; 0: it does not expire.
    pub lease_duration: u64,
    pub renewable: bool,
}

#[derive(Default, Deserialize)]
struct Errors {
    errors: Vec<String>,
}

/// Who sends a request.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// Empty for a login.
    pub token: &'a str,
    pub namespace: &'a str,
}

pub struct Client {
    pub options: VaultOptions,
    /// It is made again after a failure, because the files with the certificates may have been renewed.
    connection: Mutex<Option<Connection>>,
}

impl Client {
    pub fn new(options: VaultOptions) -> Self {
        Self { options, connection: Mutex::default() }
    }

    /// An empty `role` means the default role of the auth method.
    pub async fn log_in(&self, namespace: &str, role: &str, identity: &str) -> Result<Token, VaultError> {
        let path = format!("auth/{}/login", self.options.jwt_auth_backend_path.trim_matches('/'));
        let body = json!({"role": role, "jwt": identity});
        token_of(self.send(Caller { token: "", namespace }, Method::POST, &path, Some(body)).await?)
    }

    pub async fn renew_token(&self, caller: Caller<'_>) -> Result<Token, VaultError> {
        token_of(self.send(caller, Method::POST, "auth/token/renew-self", None).await?)
    }

    /// Vault revokes the token's leases with it.
    pub async fn revoke_token(&self, caller: Caller<'_>) -> Result<(), VaultError> {
        self.send(caller, Method::POST, "auth/token/revoke-self", None).await.map(drop)
    }

    /// Returns the seconds that the lease has from now on.
    pub async fn renew_lease(&self, caller: Caller<'_>, lease_id: &str) -> Result<u64, VaultError> {
        let renewed = self.send(caller, Method::PUT, "sys/leases/renew", Some(json!({"lease_id": lease_id}))).await?;
        Ok(renewed.lease_duration)
    }

    pub async fn fetch(&self, caller: Caller<'_>, request: &Request) -> Result<Response, VaultError> {
        // The job was admitted for the path as it is written.
        if request.path().to_lowercase().replace("%2e", ".").split(['/', '\\', '?']).any(|part| part.trim() == "..") {
            return Err(VaultError::Refused("a path must not have `..`".to_owned()));
        }
        match request {
            Request::Read(path) => {
                let path = self.versioned_path(caller, path, "data").await?;
                self.send(caller, Method::GET, &path, None).await
            }
            Request::Write(path, parameters) => self.send(caller, Method::PUT, path, Some(json!(parameters))).await,
            Request::List(path) => {
                let path = self.versioned_path(caller, path, "metadata").await?;
                match self.send(caller, Method::GET, &format!("{path}?list=true"), None).await {
                    Err(VaultError::NotFound) => Ok(Response::default()),
                    listed => listed,
                }
            }
        }
    }

    /// Version 2 of the key-value store has `part` after its mount. Templates may leave that out, as Vault's command does.
    async fn versioned_path(&self, caller: Caller<'_>, path: &str, part: &str) -> Result<String, VaultError> {
        let without_query = path.split('?').next().unwrap_or_default();
        let mount = match self.send(caller, Method::GET, &format!("sys/internal/ui/mounts/{without_query}"), None).await {
            Ok(response) => Value::from(response.data.unwrap_or_default()),
            // The request itself gets the more exact error.
            Err(VaultError::NotFound | VaultError::Refused(_)) => Value::Null,
            Err(error) => return Err(error),
        };
        Ok(match mount["path"].as_str() {
            Some(prefix) if mount["options"]["version"] == "2" => with_part(path, prefix, part),
            _ => path.to_owned(),
        })
    }

    async fn connection(&self) -> Result<Connection, VaultError> {
        if let Some(connection) = lock(&self.connection).clone() {
            return Ok(connection);
        }
        let options = self.options.clone();
        let connection = blocking::run(move || Connection::new(&options)).await.map_err(|error| self.away(error.to_string()))??;
        Ok(lock(&self.connection).insert(connection).clone())
    }

    async fn send(&self, caller: Caller<'_>, method: Method, path: &str, body: Option<Value>) -> Result<Response, VaultError> {
        let Connection { http, base } = self.connection().await?;
        let url = format!("{}/v1/{}", base.as_str().trim_end_matches('/'), path.replace('#', "%23"));
        let mut request = http.request(method, url).header("X-Vault-Request", "true");
        for (name, value) in [("X-Vault-Token", caller.token), ("X-Vault-Namespace", caller.namespace)] {
            if !value.is_empty() {
                request = request.header(name, value);
            }
        }
        if let Some(body) = body {
            request = request.header("Content-Type", "application/json").body(body.to_string());
        }
        let mut response = request.send().await.map_err(|error| self.failed(error))?;
        let mut content = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(|error| self.failed(error))? {
            content.extend_from_slice(&piece);
            if content.len() > MAX_RESPONSE_BYTES {
                return Err(VaultError::Refused(format!("its response is larger than {} MiB", MAX_RESPONSE_BYTES >> 20)));
            }
        }
        match response.status() {
            StatusCode::NO_CONTENT => Ok(Response::default()),
            // The error of the parser could quote a secret.
            StatusCode::OK => serde_json::from_slice(&content).map_err(|_| self.away("its response is not that of Vault".to_owned())),
            status => Err(self.refusal(status, &content)),
        }
    }

    fn refusal(&self, status: StatusCode, content: &[u8]) -> VaultError {
        let Errors { errors } = serde_json::from_slice(content).unwrap_or_default();
        let words: Vec<&str> = errors.iter().flat_map(|error| error.split_whitespace()).collect();
        let message: String = if words.is_empty() { status.to_string() } else { words.join(" ").chars().take(MAX_MESSAGE_CHARS).collect() };
        match status.as_u16() {
            403 if message.contains("invalid token") => VaultError::InvalidToken,
            404 => VaultError::NotFound,
            500 => VaultError::Failed(message),
            // A standby lags behind, or a quota is reached.
            412 | 429 | 501.. => self.away(message),
            _ => VaultError::Refused(message),
        }
    }

    fn failed(&self, error: reqwest::Error) -> VaultError {
        lock(&self.connection).take();
        let error = error.without_url();
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        self.away(causes.last().map(ToString::to_string).unwrap_or_default())
    }

    fn away(&self, problem: String) -> VaultError {
        VaultError::Away { address: self.options.address.clone(), problem }
    }
}

fn token_of(response: Response) -> Result<Token, VaultError> {
    response.auth.filter(|token| !token.client_token.is_empty()).ok_or_else(|| VaultError::Refused("it has sent no token".to_owned()))
}

/// Inserts `part` after the `mount` of a key-value store, unless the path has one of the store's own prefixes there.
fn with_part(path: &str, mount: &str, part: &str) -> String {
    let mount = mount.trim_end_matches('/');
    let Some(rest) = path.strip_prefix(mount).map(|rest| rest.trim_start_matches('/')) else { return path.to_owned() };
    let has_prefix = ["data/", "metadata/", "subkeys/"].iter().any(|prefix| rest.starts_with(prefix)) || rest == "metadata";
    if has_prefix { path.to_owned() } else { format!("{mount}/{part}/{rest}") }
}

#[cfg(test)]
mod tests {
    use super::with_part;

    #[test]
    fn a_path_of_the_versioned_store_gets_its_prefix_once() {
        assert_eq!(with_part("team/kv/db?version=2", "team/kv/", "data"), "team/kv/data/db?version=2");
        assert_eq!(with_part("secret/data/db", "secret/", "data"), "secret/data/db");
        assert_eq!(with_part("secret/database", "secret/", "data"), "secret/data/database");
        assert_eq!(with_part("secret", "secret/", "metadata"), "secret/metadata/");
    }
}
