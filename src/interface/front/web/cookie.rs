//! Cookies whose contents are sealed with the key that every server has.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::response;
use pannier_tls::seal::SealKey;

pub(super) struct Cookie {
    pub name: &'static str,
    pub purpose: &'static [u8],
    /// Only the browser enforces it.
    pub lifetime: Duration,
    pub same_site: &'static str,
}

impl Cookie {
    pub fn read(&self, headers: &HeaderMap, key: &SealKey) -> Option<Vec<u8>> {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let value = cookies.flat_map(|text| text.split(';')).find_map(|pair| pair.trim().strip_prefix(self.name)?.strip_prefix('='))?;
        key.unseal_for(self.purpose, &URL_SAFE_NO_PAD.decode(value).ok()?).ok()
    }

    pub fn set(&self, response: Response<Body>, key: &SealKey, contents: &[u8]) -> Response<Body> {
        match key.seal_for(self.purpose, contents) {
            Ok(sealed) => self.add_header(response, &URL_SAFE_NO_PAD.encode(sealed), self.lifetime),
            Err(error) => response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }

    pub fn remove(&self, response: Response<Body>) -> Response<Body> {
        self.add_header(response, "", Duration::ZERO)
    }

    fn add_header(&self, mut response: Response<Body>, value: &str, age: Duration) -> Response<Body> {
        let cookie = format!("{}={value}; Path=/; Max-Age={}; Secure; HttpOnly; SameSite={}", self.name, age.as_secs(), self.same_site);
        if let Ok(cookie) = HeaderValue::from_str(&cookie) {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        response
    }
}
