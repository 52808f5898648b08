//! Asks a source over HTTP. Errors have neither the address nor anything that the source has sent.

use std::sync::OnceLock;
use std::time::Duration;

use reqwest::{Client, Url};

use pannier_download::{ClientOptions, DownloadError};

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BODY: usize = 256 << 10;

/// The client reads the certificates of the system, so it is made at the first request.
#[derive(Default)]
pub struct Fetcher(OnceLock<Result<Client, DownloadError>>);

impl Fetcher {
    /// Follows no redirect: its target was not checked.
    pub async fn get(&self, url: Url) -> Result<Vec<u8>, String> {
        let options = ClientOptions { ca: None, proxies: false, insecure: false, inactivity: TIMEOUT };
        let client = self.0.get_or_init(|| pannier_download::client(&options)).as_ref().map_err(ToString::to_string)?;
        let explain = |error: reqwest::Error| {
            if error.is_timeout() {
                return format!("the source has not answered within {} s", TIMEOUT.as_secs());
            }
            match DownloadError::from(error) {
                DownloadError::Certificate(_) => "the source's certificate is not accepted",
                DownloadError::Unreachable(_) => "the source cannot be reached",
                _ => "the source has not sent a whole HTTP response",
            }
            .to_owned()
        };
        let mut response = client.get(url).timeout(TIMEOUT).send().await.map_err(explain)?;
        if !response.status().is_success() {
            return Err(format!("the source has answered with status {}", response.status().as_u16()));
        }
        let mut body = Vec::new();
        while let Some(bytes) = response.chunk().await.map_err(explain)? {
            if body.len() + bytes.len() > MAX_BODY {
                return Err(format!("the response is larger than {} KiB", MAX_BODY >> 10));
            }
            body.extend_from_slice(&bytes);
        }
        Ok(body)
    }
}
