//! Logins and logouts.
//!
//! The session is a cookie that contains the token, sealed with a key that every server has. Every server therefore accepts it, even
//! without a leader. It has the same permissions as the token, and ends with it. Loopback has sessions only with
//! `acl { enabled = true }`, because browsers send cookies to all ports of a host.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, Response, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect};
use sha2::{Digest as _, Sha256};

use super::cookie::Cookie;
use super::{WebAccess, logouts};
use crate::response;
use pannier_api::Remote;
use pannier_model::TokenId;
use pannier_util::clock::Timestamp;
use pannier_util::{percent, query_string};
use pannier_web::{LOGIN, is_own_page};

/// It lasts a working day.
pub(super) const SESSION: Cookie =
    Cookie { name: "__Host-pannier", purpose: b"pannier web session v2", lifetime: Duration::from_secs(12 * 3600), same_site: "Strict" };

const MAX_LOGIN_SIZE: usize = 16 << 10;

/// Why a login has failed, for the login page.
pub(super) struct Refusal {
    status: StatusCode,
    problem: String,
}

impl Refusal {
    pub fn new(status: StatusCode, problem: impl Into<String>) -> Self {
        Self { status, problem: problem.into() }
    }
}

/// The contents of the cookie.
#[derive(Clone, PartialEq)]
pub(super) struct Session {
    until: Timestamp,
    id: TokenId,
    pub token: String,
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

impl WebAccess {
    /// The session in the request's cookie. `None` if there is none, or it has ended.
    pub(super) fn session(&self, headers: &HeaderMap) -> Option<Session> {
        let session = Session::from_bytes(&SESSION.read(headers, &self.seal_key)?)?;
        let is_over = session.until <= Timestamp::now() || logouts::has_ended(&self.server.store().load(), session.id);
        (!is_over).then_some(session)
    }

    pub(super) async fn log_out(&self, headers: &HeaderMap) -> Response<Body> {
        let recorded = match self.session(headers) {
            Some(session) => {
                match self.logout_limit.count(Sha256::digest(&session.token).into(), "logouts with this token", Instant::now()) {
                    Ok(()) => self.record_logout(session.id, session.until).await.map_err(|error| error.to_string()),
                    Err(error) => Err(error.message),
                }
            }
            None => Ok(()),
        };
        let response = match recorded {
            Ok(()) => Redirect::to(LOGIN).into_response(),
            Err(problem) => {
                let hours = SESSION.lifetime.as_secs() / 3600;
                let text = format!(
                    "This browser is logged out, but the servers could not note it: {problem}. \
                     A copy of the session is good for {hours} hours after the login, or until the token is revoked"
                );
                self.refuse("/ui/", &Refusal::new(StatusCode::SERVICE_UNAVAILABLE, text))
            }
        };
        SESSION.remove(response)
    }

    /// Serves the forms of the login pages.
    pub(super) async fn log_in(&self, request: Request<Body>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let Ok(body) = axum::body::to_bytes(body, MAX_LOGIN_SIZE).await else {
            return response::text(StatusCode::PAYLOAD_TOO_LARGE, "that is no token");
        };
        let form = String::from_utf8_lossy(&body);
        let next = field(&form, "next").filter(|next| is_own_page(next)).unwrap_or_else(|| "/ui/".to_owned());
        self.submit(&parts, &form, &next).await.unwrap_or_else(|refusal| self.fail(&parts, &next, &refusal))
    }

    async fn submit(&self, request: &Parts, form: &str, next: &str) -> Result<Response<Body>, Refusal> {
        let origin = request.headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
        // Browsers store the cookies only on encrypted connections.
        if let Some(host) = origin.strip_prefix("http://") {
            let problem = format!("This page came without encryption, and browsers keep no session for it: open https://{host}{next}");
            return Err(Refusal::new(StatusCode::BAD_REQUEST, problem));
        }
        let remote = self.check_attempts(request)?;
        if let Some(method) = field(form, "auth_method") {
            return self.begin_oidc(remote, origin, method, next).await;
        }
        let token = match field(form, "ott") {
            Some(secret) => self.exchange_one_time_token(remote, &secret).await?,
            None => {
                let token = field(form, "token").unwrap_or_default().trim().to_owned();
                if self.viewer(Some(token.clone()), true).await.is_none() {
                    return Err(Refusal::new(StatusCode::FORBIDDEN, "This cluster does not know that token"));
                }
                token
            }
        };
        Ok(self.with_session(Redirect::to(next).into_response(), token))
    }

    /// Serves the address of a page with the parameter `ott`. `is_direct`: the user has opened it, over an encrypted connection.
    /// Otherwise the page asks first, so that a link of somebody else does not log the user in as them.
    pub(super) async fn log_in_by_link(&self, request: &Parts, is_direct: bool) -> Response<Body> {
        let query = request.uri.query().unwrap_or_default();
        let secret = field(query, "ott").unwrap_or_default();
        let others = query.split('&').filter(|pair| !pair.starts_with("ott=") && *pair != "ott").collect::<Vec<_>>().join("&");
        let path = Some(request.uri.path()).filter(|path| is_own_page(path)).unwrap_or("/ui/");
        let next = if others.is_empty() { path.to_owned() } else { format!("{path}?{others}") };
        if !is_direct {
            return pannier_web::one_time_token_page(&secret, &next);
        }
        let token = async { self.exchange_one_time_token(self.check_attempts(request)?, &secret).await };
        match token.await {
            Ok(token) => self.with_session(Redirect::to(&next).into_response(), token),
            Err(refusal) => self.fail(request, &next, &refusal),
        }
    }

    /// Returns the request's connection.
    fn check_attempts(&self, request: &Parts) -> Result<Option<Remote>, Refusal> {
        let Some(remote) = request.extensions.get::<Remote>() else { return Ok(None) };
        let address = remote.address.ip().to_canonical();
        if !self.attempts.may_try(address, Instant::now()) {
            return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, "Too many logins from your address have failed: wait a minute"));
        }
        Ok(Some(remote.clone()))
    }

    /// Refuses a login, and counts it if the client is at fault. Others are not counted, because many users may share an address.
    fn fail(&self, request: &Parts, next: &str, refusal: &Refusal) -> Response<Body> {
        if let Some(remote) = request.extensions.get::<Remote>().filter(|_| refusal.status.is_client_error()) {
            self.attempts.count(remote.address.ip().to_canonical(), Instant::now());
        }
        self.refuse(next, refusal)
    }

    pub(super) fn with_session(&self, response: Response<Body>, token: String) -> Response<Body> {
        let session = Session { until: Timestamp::now() + SESSION.lifetime, id: TokenId::random(), token };
        SESSION.set(response, &self.seal_key, &session.to_bytes())
    }

    pub(super) fn refuse(&self, next: &str, refusal: &Refusal) -> Response<Body> {
        (refusal.status, pannier_web::login_page(&self.server.store().load(), next, Some(&refusal.problem))).into_response()
    }
}

fn field(form: &str, name: &str) -> Option<String> {
    percent::decode_with_plus(query_string::raw_value(form, name)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_read_as_it_was_written() {
        let session = Session { until: Timestamp(5), id: TokenId(7), token: "secret".to_owned() };
        assert!(Session::from_bytes(&session.to_bytes()) == Some(session.clone()));
        assert!(Session::from_bytes(&session.to_bytes()[..20]).is_none());
    }
}
