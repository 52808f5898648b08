//! Common parts of HTTP requests for artifacts.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Url};

use crate::error::Problem;
use crate::netrc::{self, Login};
use pannier_download::{ClientOptions, DownloadError, is_loopback};

/// How long a server may send nothing before the request fails.
const INACTIVITY: Duration = Duration::from_secs(60);

pub fn client(url: &Url, insecure: bool) -> Result<Client, DownloadError> {
    let proxies = !is_loopback(url.host_str().unwrap_or_default());
    pannier_download::client(&ClientOptions { ca: None, proxies, insecure, inactivity: INACTIVITY })
}

/// The headers of the artifact block. If neither they nor the URL contain a password, the one for the host in the agent's `.netrc` is
/// added, if `variables` allow that file.
pub fn headers(url: &Url, wanted: &BTreeMap<String, String>, variables: &[String]) -> Result<HeaderMap, Problem> {
    let mut headers = HeaderMap::new();
    for (name, value) in wanted {
        // The error does not contain the value, which may be a token.
        let invalid = || Problem::Invalid(format!("the header {name:?} is not valid"));
        let mut value = HeaderValue::try_from(value).map_err(|_| invalid())?;
        value.set_sensitive(true);
        headers.append(HeaderName::try_from(name).map_err(|_| invalid())?, value);
    }
    if url.username().is_empty()
        && !headers.contains_key(AUTHORIZATION)
        && let Some(Login { user, password }) = netrc::login(url, variables)
        && let Ok(mut value) = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    {
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    Ok(headers)
}
