//! Responds to a registry's authentication challenge.

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Client, Response, Url};
use serde::Deserialize;

use super::Credentials;
use super::challenge::Challenge;
use crate::download::{self, DownloadError, Source};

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

/// The value of `Authorization` for requests to `repository`. `None`: the registry requires credentials, and there are none.
pub async fn authorize(
    client: &Client,
    challenge: &Challenge,
    repository: &str,
    credentials: Option<&Credentials>,
    tries: u32,
) -> Result<Option<HeaderValue>, DownloadError> {
    let (realm, service) = match challenge {
        Challenge::Basic => return credentials.and_then(basic).transpose(),
        Challenge::Bearer { realm, service } => (realm, service.as_deref().unwrap_or_default()),
    };
    let invalid = |what: &str| DownloadError::Other(format!("the registry names an invalid {what} for tokens"));
    let mut url = Url::parse(realm).map_err(|_| invalid("address"))?;
    let scope = format!("repository:{repository}:pull");
    let mut headers = HeaderMap::new();
    let mut body = None;
    if let Some(Credentials::IdentityToken(token)) = credentials {
        let mut form = Url::parse("form:").map_err(|_| invalid("form"))?;
        form.query_pairs_mut().extend_pairs([
            ("grant_type", "refresh_token"),
            ("client_id", "pannier"),
            ("service", service),
            ("scope", &scope),
            ("refresh_token", token),
        ]);
        body = form.query().map(str::to_owned);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
    } else {
        url.query_pairs_mut().extend_pairs([("service", service), ("scope", &scope)]);
        if let Some(header) = credentials.and_then(basic).transpose()? {
            headers.insert(AUTHORIZATION, header);
        }
    }
    let (_, answer) = download::to_memory(&TokenRequest { client, url, headers, body }, 1024 * 1024, tries).await?;
    let token = parse_token(&answer).ok_or_else(|| invalid("answer"))?;
    header(format!("Bearer {token}")).map(Some)
}

struct TokenRequest<'a> {
    client: &'a Client,
    url: Url,
    headers: HeaderMap,
    body: Option<String>,
}

impl Source for TokenRequest<'_> {
    async fn open(&self, _: HeaderMap) -> Result<Response, DownloadError> {
        let request = match &self.body {
            Some(body) => self.client.post(self.url.clone()).body(body.clone()),
            None => self.client.get(self.url.clone()),
        };
        download::success(request.headers(self.headers.clone()).send().await?)
    }
}

fn basic(credentials: &Credentials) -> Option<Result<HeaderValue, DownloadError>> {
    use base64::Engine as _;
    let Credentials::Password { username, password } = credentials else { return None };
    let encoded = base64::engine::general_purpose::STANDARD.encode(format!("{username}:{password}"));
    Some(header(format!("Basic {encoded}")))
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
