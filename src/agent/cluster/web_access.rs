//! Access control for the web interface. On this machine it is open to everybody, like the API, unless `acl { enabled = true }` is set.
//! Tasks may only read. From other machines, users log in with a token.
//!
//! The session is a cookie that contains the token, sealed with a key that every server has. Every server therefore accepts it, even
//! without a leader. It has the same permissions as the token, and ends with it. There is no session on loopback, because browsers send
//! cookies to all ports of a host.
//!
//! A logout is the only thing that is stored, so that copies of the cookie become invalid. The record is an API token that is named after
//! the session and whose secret nobody gets: API tokens are already replicated, and are removed when they expire.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt as _;
use sha2::{Digest as _, Sha256};
use tower::ServiceExt as _;

use super::edge::{Edge, is_from_loopback, is_proxied};
use super::forward;
use super::gateway::Place;
use crate::callers::{is_of_task, task_viewer};
use pannier_api::types::acl::AclToken;
use pannier_api::{Remote, percent};
use pannier_auth::Secret;
use pannier_model::TokenId;
use pannier_model::security::ApiToken;
use pannier_tls::seal::SealKey;
use pannier_util::clock::Timestamp;
use pannier_web::Viewer;

const COOKIE: &str = "__Host-pannier";
const PURPOSE: &[u8] = b"pannier web session v2";

/// A working day.
const LIFETIME: Duration = Duration::from_secs(12 * 3600);

const MAX_LOGIN_SIZE: usize = 16 << 10;

pub struct WebAccess {
    edge: Arc<Edge>,
    pages: axum::Router,
    seal_key: Arc<SealKey>,
    attempts: Attempts,
}

impl WebAccess {
    pub fn new(edge: Arc<Edge>, seal_key: Arc<SealKey>) -> Self {
        let api = Arc::clone(&edge);
        let answering: pannier_web::ApiHandler = Arc::new(move |request| {
            let api = Arc::clone(&api);
            async move { api.answer(request).await }.boxed()
        });
        let gateway = Arc::clone(&edge.gateway);
        let staleness = Arc::new(move || match &gateway.place {
            Place::Server { server, .. } => server.raft().staleness(),
            Place::Client { .. } => Duration::ZERO,
        });
        let pages = pannier_web::router(pannier_web::Site::new(Arc::clone(&edge.store), answering, staleness, form_key(&seal_key)));
        Self { edge, pages, seal_key, attempts: Attempts::default() }
    }

    pub async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let is_open_here = !self.edge.token_on_loopback && is_from_loopback(&request) && !is_proxied(&request);
        let is_trusted = !self.edge.token_needed || is_open_here;
        // Browsers do not send tokens in headers. Such a request has the same permissions as for the API.
        let shown = pannier_api::token_of(request.headers()).map(str::to_owned);
        if is_trusted && shown.is_none() {
            return match self.edge.pages.refusal(&request) {
                Some(refusal) if is_from_loopback(&request) => refusal,
                _ if is_of_another_site(&request) => another_site(),
                _ if self.edge.token_needed && is_of_task(&request).await => self.show(request, task_viewer()).await,
                _ => self.show(request, Viewer::default()).await,
            };
        }
        if let Some(viewer) = shown.and_then(|token| self.viewer(token, false)) {
            return self.show(request, viewer).await;
        }
        if is_of_another_site(&request) {
            return another_site();
        }
        let path = request.uri().path();
        if path.starts_with("/ui/assets/") {
            return self.show(request, Viewer::default()).await;
        }
        match (request.method(), path) {
            (&Method::POST, "/ui/login") => return self.log_in(request).await,
            (&Method::POST, "/ui/logout") => return self.log_out(request.headers()).await,
            _ => {}
        }
        if let Some(viewer) = self.session(request.headers()).and_then(|session| self.viewer(session.token, true)) {
            return self.show(request, viewer).await;
        }
        without_session(&request)
    }

    async fn show(&self, mut request: Request<Body>, viewer: Viewer) -> Response<Body> {
        request.extensions_mut().insert(viewer);
        match self.pages.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }

    /// `None` if the cluster does not know the token, or it is no longer valid.
    fn viewer(&self, token: String, has_session: bool) -> Option<Viewer> {
        let secret: Secret = token.parse().ok()?;
        let access = self.edge.store.load().security().access(&secret.digest(), Timestamp::now())?;
        Some(Viewer { access, token: Some(token), has_session })
    }

    /// The session in the request's cookie. `None` if there is none, or it has ended.
    fn session(&self, headers: &HeaderMap) -> Option<Session> {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        let value = cookies.flat_map(|text| text.split(';')).find_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='))?;
        let session = Session::from_bytes(&self.seal_key.unseal_for(PURPOSE, &URL_SAFE_NO_PAD.decode(value).ok()?).ok()?)?;
        let note = ApiToken::logout_name(session.id);
        let state = self.edge.store.load();
        let is_over = session.until <= Timestamp::now() || state.security().api_tokens.values().any(|token| *token.name == *note);
        (!is_over).then_some(session)
    }

    async fn log_out(&self, headers: &HeaderMap) -> Response<Body> {
        let noted = match self.session(headers) {
            Some(session) => self.note_end(&session).await,
            None => Ok(()),
        };
        let answer = match noted {
            Ok(()) => Redirect::to("/ui/login").into_response(),
            Err(problem) => {
                let hours = LIFETIME.as_secs() / 3600;
                let text = format!(
                    "This browser is logged out, but the servers could not note it: {problem}. \
                     A copy of the session is good for {hours} hours after the login, or until the token is revoked"
                );
                (StatusCode::SERVICE_UNAVAILABLE, pannier_web::login_page("/ui/", Some(&text))).into_response()
            }
        };
        with_cookie(answer, "", Duration::ZERO)
    }

    async fn note_end(&self, session: &Session) -> Result<(), String> {
        let left = (session.until.seconds() - Timestamp::now().seconds()).max(0) + 1;
        let token = AclToken {
            name: ApiToken::logout_name(session.id),
            r#type: "client".to_owned(),
            policies: vec!["read".to_owned()],
            expiration_ttl: format!("{left}s"),
            ..AclToken::default()
        };
        let body = serde_json::to_vec(&token).map_err(|error| error.to_string())?;
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = Method::PUT;
        *request.uri_mut() = axum::http::Uri::from_static("/v1/acl/token");
        // Whoever has a session may end it, so the request goes directly to the gateway: only the edge checks tokens.
        let answer = self.edge.gateway.serve(request).await;
        if answer.status().is_success() {
            return Ok(());
        }
        let text = axum::body::to_bytes(answer.into_body(), MAX_LOGIN_SIZE).await.unwrap_or_default();
        Err(String::from_utf8_lossy(&text).trim().to_owned())
    }

    async fn log_in(&self, request: Request<Body>) -> Response<Body> {
        let remote = request.extensions().get::<Remote>().map(|remote| remote.address.ip().to_canonical());
        // Browsers store this cookie only on encrypted connections.
        let is_plain = request.headers().get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"http://"));
        let Ok(body) = axum::body::to_bytes(request.into_body(), MAX_LOGIN_SIZE).await else {
            return forward::answer(StatusCode::PAYLOAD_TOO_LARGE, "that is no token");
        };
        let body = String::from_utf8_lossy(&body);
        let field = |name: &str| {
            let value = body.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))?;
            percent::decode(value, true).ok()
        };
        let next = field("next").filter(|next| is_own_page(next)).unwrap_or_else(|| "/ui/".to_owned());
        let again = |status: StatusCode, problem: &str| (status, pannier_web::login_page(&next, Some(problem))).into_response();
        if is_plain {
            return again(
                StatusCode::BAD_REQUEST,
                "This page came without encryption, and browsers keep no session for it: open it by https://",
            );
        }
        if remote.is_some_and(|remote| !self.attempts.may_try(remote, Instant::now())) {
            return again(StatusCode::TOO_MANY_REQUESTS, "Too many logins came from your address: wait a minute");
        }
        if let Some(remote) = remote {
            self.attempts.count(remote, Instant::now());
        }
        let token = field("token").unwrap_or_default().trim().to_owned();
        if self.viewer(token.clone(), true).is_none() {
            return again(StatusCode::FORBIDDEN, "This cluster does not know that token");
        }
        let session = Session { until: Timestamp::now() + LIFETIME, id: TokenId::random(), token };
        match self.seal_key.seal_for(PURPOSE, &session.to_bytes()) {
            Ok(sealed) => with_cookie(Redirect::to(&next).into_response(), &URL_SAFE_NO_PAD.encode(sealed), LIFETIME),
            Err(error) => forward::answer(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }
}

/// The contents of the cookie.
#[derive(Clone, PartialEq)]
struct Session {
    until: Timestamp,
    id: TokenId,
    token: String,
}

impl Session {
    fn to_bytes(&self) -> Vec<u8> {
        [self.until.0.to_be_bytes().as_slice(), &self.id.0.to_be_bytes(), self.token.as_bytes()].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (until, rest) = bytes.split_first_chunk()?;
        let (id, token) = rest.split_first_chunk()?;
        let (until, id) = (Timestamp(i64::from_be_bytes(*until)), TokenId(u128::from_be_bytes(*id)));
        Some(Self { until, id, token: String::from_utf8(token.to_vec()).ok()? })
    }
}

/// The key is the same on every server.
pub fn form_key(seal_key: &SealKey) -> [u8; 32] {
    Sha256::new().chain_update(b"pannier web forms v1").chain_update(seal_key.to_bytes()).finalize().into()
}

fn with_cookie(mut response: Response<Body>, value: &str, age: Duration) -> Response<Body> {
    let cookie = format!("{COOKIE}={value}; Path=/; Max-Age={}; Secure; HttpOnly; SameSite=Strict", age.as_secs());
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// Whether the address is a page of this site, and not `//elsewhere`.
fn is_own_page(address: &str) -> bool {
    address.starts_with("/ui/") && !address.contains(['\\', '\r', '\n'])
}

fn without_session(request: &Request<Body>) -> Response<Body> {
    // Background requests get an error. The script then reloads its page, which leads to the login.
    if text(request, "sec-fetch-dest") == Some("empty") || request.method() != Method::GET {
        return forward::answer(StatusCode::UNAUTHORIZED, "log in first, at /ui/login");
    }
    if text(request, "sec-fetch-site") == Some("cross-site") {
        return pannier_web::reload_page();
    }
    let wanted = request.uri().path_and_query().map_or("/ui/", |target| target.as_str());
    let next = if is_own_page(wanted) && !wanted.starts_with("/ui/login") { wanted } else { "/ui/" };
    pannier_web::login_page(next, None)
}

fn text<'a>(request: &'a Request<Body>, name: &'static str) -> Option<&'a str> {
    request.headers().get(HeaderName::from_static(name)).and_then(|value| value.to_str().ok())
}

/// Whether a page of another site sent this request, and it may change something. Links from other sites are allowed.
fn is_of_another_site(request: &Request<Body>) -> bool {
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return false;
    }
    if let Some(site) = text(request, "sec-fetch-site") {
        return !matches!(site, "same-origin" | "none");
    }
    let host = text(request, "host").or(request.uri().authority().map(axum::http::uri::Authority::as_str));
    let origin = text(request, "origin").map(|origin| origin.split_once("://").map_or(origin, |(_, host)| host));
    origin.is_some_and(|origin| host.is_none_or(|host| !host.eq_ignore_ascii_case(origin)))
}

fn another_site() -> Response<Body> {
    forward::answer(StatusCode::FORBIDDEN, "nothing was done: the request comes from a page of another site")
}

/// Counts logins by address. Tokens cannot be guessed. The limit stops broken scripts that try all day, and those that log in and out and
/// leave a record each time.
#[derive(Default)]
struct Attempts(Mutex<HashMap<IpAddr, (Instant, u32)>>);

impl Attempts {
    const MAX_FAILURES: u32 = 10;
    const MINUTE: Duration = Duration::from_secs(60);

    fn may_try(&self, remote: IpAddr, now: Instant) -> bool {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.retain(|_, (since, _)| now.duration_since(*since) < Self::MINUTE);
        counts.get(&remote).is_none_or(|(_, count)| *count < Self::MAX_FAILURES)
    }

    fn count(&self, remote: IpAddr, now: Instant) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(remote).or_insert((now, 0)).1 += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, headers: &[(&str, &str)]) -> Request<Body> {
        let request = Request::builder().method(method).uri("/ui/do/stop-job");
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).body(Body::empty()).unwrap()
    }

    #[test]
    fn what_another_site_has_a_browser_send_is_told_apart() {
        for (method, headers, expected) in [
            ("GET", [("sec-fetch-site", "cross-site"), ("host", "a:1")], false),
            ("POST", [("sec-fetch-site", "cross-site"), ("host", "a:1")], true),
            ("POST", [("sec-fetch-site", "same-site"), ("host", "a:1")], true),
            ("POST", [("sec-fetch-site", "same-origin"), ("host", "a:1")], false),
            ("POST", [("origin", "https://a:1"), ("host", "a:1")], false),
            ("POST", [("origin", "https://b:1"), ("host", "a:1")], true),
            ("POST", [("origin", "null"), ("host", "a:1")], true),
            ("POST", [("accept", "*/*"), ("host", "a:1")], false),
        ] {
            assert_eq!(is_of_another_site(&request(method, &headers)), expected, "{method} {headers:?}");
        }
    }

    #[test]
    fn a_session_is_read_as_it_was_written() {
        let session = Session { until: Timestamp(5), id: TokenId(7), token: "secret".to_owned() };
        assert!(Session::from_bytes(&session.to_bytes()) == Some(session.clone()));
        assert!(Session::from_bytes(&session.to_bytes()[..20]).is_none());
    }

    #[test]
    fn after_a_login_the_browser_stays_here() {
        for (address, expected) in
            [("/ui/jobs?q=a", true), ("//evil.example/ui/", false), ("/ui/\\evil", false), ("https://evil.example/ui/", false)]
        {
            assert_eq!(is_own_page(address), expected, "{address}");
        }
    }

    #[test]
    fn logins_are_counted_by_address_and_forgotten() {
        let (attempts, now) = (Attempts::default(), Instant::now());
        let [one, other] = ["10.0.0.1", "10.0.0.2"].map(|text| text.parse().unwrap());
        for _ in 0..Attempts::MAX_FAILURES {
            assert!(attempts.may_try(one, now));
            attempts.count(one, now);
        }
        assert!(!attempts.may_try(one, now) && attempts.may_try(other, now));
        assert!(attempts.may_try(one, now + Attempts::MINUTE));
    }
}
