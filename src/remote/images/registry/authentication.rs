//! Responds to a registry's authentication challenge.

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Client, Response, Url};
use serde::Deserialize;

use super::challenge::Challenge;
use super::{Credentials, rejection};
use pannier_download::{DownloadError, Source};

/// The response of a token service. Docker Hub sends both fields, Harbor leaves one empty, and others send only one.
#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

fn parse_token(response: &[u8]) -> Option<String> {
    let TokenResponse { token, access_token } = serde_json::from_slice(response).ok()?;
    [access_token, token].into_iter().flatten().find(|token| !token.is_empty())
}

/// The value of `Authorization` for requests to `repository`. `None`: the registry requires credentials, and there are none. `origin`: the
/// URL that sent the challenge.
///
/// The lifetime of a token is not tracked: a registry challenges an expired one.
pub async fn authorize(
    client: &Client,
    (origin, challenge): (&Url, &Challenge),
    repository: &str,
    credentials: Option<&Credentials>,
) -> Result<Option<HeaderValue>, DownloadError> {
    let (realm, service, named_scopes) = match (challenge, credentials) {
        (_, Some(Credentials::RegistryToken(token))) => return header(format!("Bearer {token}")).map(Some),
        (Challenge::Basic, Some(Credentials::Password { username, password })) => return basic(username, password).map(Some),
        (Challenge::Basic, _) => return Ok(None),
        (Challenge::Bearer { realm, service, scope }, _) => (realm, service.as_deref(), scope.as_deref().unwrap_or_default()),
    };
    let url = origin.join(realm).map_err(|_| DownloadError::Other("the registry names an invalid address for tokens".to_owned()))?;
    // Behind a proxy, the repository may have another name than the one that was asked for.
    let own_scope = format!("repository:{repository}:pull");
    let scopes = [own_scope.as_str()].into_iter().chain(named_scopes.split_whitespace().filter(|scope| *scope != own_scope)).collect();
    let tokens = TokenService { client, url, service, scopes };
    let response = match credentials {
        Some(Credentials::Password { username, password }) => tokens.get(Some((username.as_str(), password.as_str()))).await,
        Some(Credentials::IdentityToken(token)) => match tokens.refresh(token).await {
            // Not all services support OAuth 2.
            Err(DownloadError::Status { code: 404 | 405, .. }) => tokens.get(Some(("<token>", token.as_str()))).await,
            response => response,
        },
        Some(Credentials::RegistryToken(_)) | None => tokens.get(None).await,
    };
    let response = response.map_err(|error| match error {
        // OAuth 2 refuses a grant with 400.
        DownloadError::Status { code: 400, reason, .. } if credentials.is_some() => {
            DownloadError::Status { code: 401, retry_after: None, reason }
        }
        // This does not mean that the image is missing.
        DownloadError::Status { code: 404, .. } => DownloadError::Other(format!("the registry's token service is missing: {error}")),
        error => error,
    })?;
    let token = parse_token(&response).ok_or_else(|| DownloadError::Other("the registry's token service sent no token".to_owned()))?;
    header(format!("Bearer {token}")).map(Some)
}

struct TokenService<'a> {
    client: &'a Client,
    url: Url,
    service: Option<&'a str>,
    scopes: Vec<&'a str>,
}

impl TokenService<'_> {
    /// The request that all services support. `login`: user name and password.
    async fn get(&self, login: Option<(&str, &str)>) -> Result<Vec<u8>, DownloadError> {
        let mut url = self.url.clone();
        url.query_pairs_mut()
            .extend_pairs(self.service.map(|service| ("service", service)))
            .extend_pairs(self.scopes.iter().map(|scope| ("scope", *scope)));
        let mut headers = HeaderMap::new();
        if let Some((username, password)) = login {
            headers.insert(AUTHORIZATION, basic(username, password)?);
        }
        TokenRequest { client: self.client, url, headers, body: None }.send().await
    }

    /// Exchanges a refresh token by OAuth 2.
    async fn refresh(&self, token: &str) -> Result<Vec<u8>, DownloadError> {
        let mut form = self.url.clone();
        form.query_pairs_mut()
            .clear()
            .extend_pairs([("grant_type", "refresh_token"), ("client_id", "pannier"), ("refresh_token", token)])
            .extend_pairs(self.service.map(|service| ("service", service)))
            .append_pair("scope", &self.scopes.join(" "));
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))]);
        TokenRequest { client: self.client, url: self.url.clone(), headers, body: form.query().map(str::to_owned) }.send().await
    }
}

struct TokenRequest<'a> {
    client: &'a Client,
    url: Url,
    headers: HeaderMap,
    body: Option<String>,
}

impl TokenRequest<'_> {
    /// Makes one attempt: the request that needs the token is repeated as a whole.
    async fn send(self) -> Result<Vec<u8>, DownloadError> {
        pannier_download::to_memory(&self, 1024 * 1024, 1).await.map(|(_, response)| response)
    }
}

impl Source for TokenRequest<'_> {
    async fn open(&self, _: HeaderMap) -> Result<Response, DownloadError> {
        let request = match &self.body {
            Some(body) => self.client.post(self.url.clone()).body(body.clone()),
            None => self.client.get(self.url.clone()),
        };
        pannier_download::success_or_reason(pannier_download::send(request.headers(self.headers.clone())).await?, rejection::reason).await
    }
}

fn basic(username: &str, password: &str) -> Result<HeaderValue, DownloadError> {
    use base64::Engine as _;
    header(format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{username}:{password}"))))
}

fn header(value: String) -> Result<HeaderValue, DownloadError> {
    let mut value =
        HeaderValue::try_from(value).map_err(|_| DownloadError::Other("the credentials are not valid in a header".to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_in_either_field_or_in_both() {
        for response in [
            r#"{"token": "T", "access_token": "T", "expires_in": 300, "issued_at": "2026-01-01T00:00:00Z"}"#,
            r#"{"token": "T", "access_token": "", "expires_in": 1800}"#,
            r#"{"token": null, "access_token": "T", "expires_in": "60", "refresh_token": null}"#,
            r#"{"token": "T"}"#,
            r#"{"access_token": "T"}"#,
        ] {
            assert_eq!(parse_token(response.as_bytes()).as_deref(), Some("T"), "{response}");
        }
        for response in ["{}", r#"{"token": ""}"#, "<html>"] {
            assert_eq!(parse_token(response.as_bytes()), None, "{response}");
        }
    }
}
