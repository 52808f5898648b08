//! Requests to a provider, within limits of time and size.

use std::time::Duration;

use reqwest::header::ACCEPT;
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use serde_json::Value;

use pannier_download::{ClientOptions, DownloadError};

const TIMEOUT: Duration = Duration::from_secs(8);

/// In bytes.
const MAX_RESPONSE_SIZE: usize = 1 << 20;

pub(crate) struct Response {
    pub status: StatusCode,
    pub body: Vec<u8>,
}

/// A client for the provider at `url`. With `authorities` in PEM, it trusts no others.
pub(crate) fn client(url: &str, authorities: &[String]) -> Result<Client, DownloadError> {
    let options = ClientOptions { ca: None, proxies: !is_loopback(url), insecure: false, inactivity: TIMEOUT };
    if authorities.is_empty() { pannier_download::client(&options) } else { pannier_download::client_trusting(&options, authorities) }
}

/// `None` unless the scheme is HTTP or HTTPS.
pub(crate) fn parse_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}

pub(crate) fn is_loopback(url: &str) -> bool {
    parse_url(url).is_some_and(|url| url.host_str().is_some_and(pannier_download::is_loopback))
}

pub(crate) async fn send(request: RequestBuilder) -> Result<Response, DownloadError> {
    let (client, request) = request.header(ACCEPT, "application/json").build_split();
    let request = request?;
    let is_encrypted = request.url().scheme() == "https";
    let exchange = async {
        let mut response = pannier_download::send(RequestBuilder::from_parts(client, request)).await?;
        if is_encrypted && response.url().scheme() != "https" {
            return Err(DownloadError::Other("the server redirects from HTTPS to HTTP".to_owned()));
        }
        let mut body = Vec::new();
        while let Some(bytes) = response.chunk().await? {
            if body.len() + bytes.len() > MAX_RESPONSE_SIZE {
                return Err(DownloadError::TooLarge { max_size: MAX_RESPONSE_SIZE as u64 });
            }
            body.extend_from_slice(&bytes);
        }
        Ok(Response { status: response.status(), body })
    };
    tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await.unwrap_or(Err(DownloadError::Silent))
}

impl Response {
    /// The JSON object of a successful response.
    pub(crate) fn json(&self) -> Result<Value, DownloadError> {
        if !self.status.is_success() {
            return Err(DownloadError::Status { code: self.status.as_u16(), retry_after: None, reason: None });
        }
        let object = serde_json::from_slice(&self.body).ok().filter(Value::is_object);
        object.ok_or_else(|| DownloadError::Other("the response is not a JSON object".to_owned()))
    }
}
