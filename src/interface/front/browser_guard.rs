//! Blocks requests from web pages of other sites. The API on loopback needs no token, and a browser on this machine sends any request that
//! a page tells it to.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::IntoResponse as _;

use crate::response;
use pannier_api::origin;

/// The response headers that the operator configured (`http_api_response_headers`). They may allow the pages of one other site.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BrowserGuard {
    headers: HeaderMap,
}

impl BrowserGuard {
    pub fn new(headers: &BTreeMap<String, String>) -> Result<Self, String> {
        let header = |(name, value): (&String, &String)| {
            let parsed = Some((name.parse::<HeaderName>().ok()?, value.parse::<HeaderValue>().ok()?));
            parsed.filter(|(name, _)| *name != header::CONTENT_LENGTH)
        };
        let wrong = |name: &String| format!("{name:?} is no header with its value");
        let headers = headers.iter().map(|pair| header(pair).ok_or_else(|| wrong(pair.0))).collect::<Result<_, _>>()?;
        Ok(Self { headers })
    }

    /// Rejects a request without a token if a page of another site sent it, or if its host name is not this machine's. The name has to be
    /// checked because anyone can point a domain name at this machine's address.
    pub(crate) fn rejection(&self, request: &Request<Body>) -> Option<Response<Body>> {
        let problem = problem(request.headers(), request.uri(), &own_name(), self.allowed())?;
        Some(response::text(StatusCode::FORBIDDEN, problem))
    }

    /// The origin that the configured headers allow. `*` allows pages to read responses, but not to send requests without a token.
    fn allowed(&self) -> Option<&str> {
        self.headers.get(header::ACCESS_CONTROL_ALLOW_ORIGIN).and_then(|origin| origin.to_str().ok())
    }

    /// Middleware for every API: adds the configured headers, and responds to preflight requests (CORS) of allowed pages.
    pub(crate) async fn add_headers(self: Arc<Self>, request: Request<Body>, next: Next) -> Response<Body> {
        let is_preflight = request.method() == Method::OPTIONS && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        let mut response = if is_preflight && self.allowed().is_some() {
            let mut response = StatusCode::NO_CONTENT.into_response();
            let methods = HeaderValue::from_static("GET, PUT, POST, DELETE");
            response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
            if let Some(asked) = request.headers().get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
                response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_HEADERS, asked.clone());
            }
            response
        } else {
            next.run(request).await
        };
        response.headers_mut().extend(self.headers.clone());
        response
    }
}

fn problem(headers: &HeaderMap, uri: &Uri, own_name: &str, allowed: Option<&str>) -> Option<String> {
    let host = origin::host(headers, uri)?;
    let name = host.parse::<axum::http::uri::Authority>().map(|authority| authority.host().to_lowercase()).unwrap_or_default();
    let is_address = name.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    let is_own = is_address
        || name == "localhost"
        || name.ends_with(".localhost")
        || name == own_name
        || name.strip_suffix(".local") == Some(own_name);
    if !is_own {
        return Some(format!("{host:?} is no name of this machine: ask for it by its address, or by localhost"));
    }
    let origin = origin::foreign(headers, uri).filter(|origin| allowed != Some(origin))?;
    Some(format!("a page of {origin:?} may not speak to this agent"))
}

fn own_name() -> String {
    nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_origins_and_other_host_names_are_rejected() {
        let cases: [(&str, Option<&str>, bool); 16] = [
            ("127.0.0.1:4646", None, true),
            ("[::1]:4646", None, true),
            ("localhost:4646", None, true),
            ("nomad.localhost", None, true),
            ("edge1:4646", None, true),
            ("Edge1.local:4646", None, true),
            ("edge1.example.com:4646", None, false),
            ("rebound.example.com:4646", None, false),
            ("", None, false),
            ("localhost:4646", Some("http://localhost:4646"), true),
            ("127.0.0.1:4646", Some("http://127.0.0.1:4646"), true),
            ("127.0.0.1:4646", Some("http://127.0.0.1:8080"), false),
            ("127.0.0.1:4646", Some("https://evil.example"), false),
            ("127.0.0.1:4646", Some("null"), false),
            ("127.0.0.1:4646", Some("http://dash.example"), true),
            ("rebound.example.com:4646", Some("http://dash.example"), false),
        ];
        for (host, origin, is_let_in) in cases {
            let mut headers = HeaderMap::from_iter([(header::HOST, host.parse().unwrap())]);
            headers.extend(origin.map(|origin| (header::ORIGIN, origin.parse().unwrap())));
            assert_eq!(
                problem(&headers, &Uri::from_static("/v1/jobs"), "edge1", Some("http://dash.example")).is_none(),
                is_let_in,
                "{host} {origin:?}"
            );
        }
        let pages = |value: &str| BrowserGuard::new(&BTreeMap::from([("Access-Control-Allow-Origin".to_owned(), value.to_owned())]));
        assert_eq!(pages("http://dash.example").unwrap().allowed(), Some("http://dash.example"));
        assert!(pages("a\nb").unwrap_err().contains("Access-Control-Allow-Origin"));
        assert_eq!(problem(&HeaderMap::new(), &Uri::from_static("/v1/jobs"), "edge1", None), None, "no browser leaves it out");
    }
}
