//! Logins in which the HTTP API gives out the token: at an OIDC provider, or with a one-time token.
//!
//! While the user is at the provider, a sealed cookie holds the client's nonce. So any server can complete the login, and only for the
//! browser that began it.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::WebAccess;
use super::cookie::Cookie;
use super::login::Refusal;
use pannier_api::{MAX_BODY, Remote};
use pannier_web::OIDC_CALLBACK;
use pannier_wire::types::login::OidcLoginRequest;

/// Browsers must send it with the redirect from the provider's site.
const PENDING: Cookie =
    Cookie { name: "__Host-pannier-login", purpose: b"pannier web login v1", lifetime: Duration::from_secs(600), same_site: "Lax" };

/// In bytes. Browsers drop large cookies.
const MAX_NEXT_LENGTH: usize = 2000;

#[derive(Serialize, Deserialize)]
struct PendingLogin {
    request: OidcLoginRequest,
    next: String,
}

impl WebAccess {
    /// Sends the browser to the provider. `origin` is this site, as the browser knows it.
    pub(super) async fn begin_oidc(
        &self,
        remote: Option<Remote>,
        origin: &str,
        method: String,
        next: &str,
    ) -> Result<Response<Body>, Refusal> {
        let request = OidcLoginRequest::new(method, format!("{origin}{OIDC_CALLBACK}"));
        let url = self.ask_api(remote, "/v1/acl/oidc/auth-url", json!(request), "/AuthURL").await?;
        let pending = PendingLogin { request, next: if next.len() > MAX_NEXT_LENGTH { "/ui/" } else { next }.to_owned() };
        Ok(PENDING.set(pannier_web::forwarding_page(&url), &self.seal_key, json!(pending).to_string().as_bytes()))
    }

    /// Serves the request with which the browser returns from the provider.
    pub(super) async fn complete_oidc(&self, remote: Option<Remote>, headers: &HeaderMap, query: &str) -> Response<Body> {
        let pending = PENDING.read(headers, &self.seal_key).and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let Some(PendingLogin { request, next }) = pending else {
            let problem = "This browser has not begun that login, or it took more than 10 minutes: log in again";
            return self.refuse("/ui/", &Refusal::new(StatusCode::BAD_REQUEST, problem));
        };
        let token = match request.with_callback(query) {
            Ok(request) => self.ask_api(remote, "/v1/acl/oidc/complete-auth", json!(request), "/SecretID").await,
            Err(refusal) => Err(Refusal::new(StatusCode::FORBIDDEN, refusal.to_string())),
        };
        PENDING.remove(match token {
            Ok(token) => self.with_session(pannier_web::forwarding_page(&next), token),
            Err(refusal) => self.refuse(&next, &refusal),
        })
    }

    /// Returns the secret of a token.
    pub(super) async fn exchange_one_time_token(&self, remote: Option<Remote>, secret: &str) -> Result<String, Refusal> {
        self.ask_api(remote, "/v1/acl/token/onetime/exchange", json!({"OneTimeSecretID": secret}), "/Token/SecretID").await
    }

    /// Sends a request without a token. Returns the text at the JSON pointer `field` in the response.
    async fn ask_api(&self, remote: Option<Remote>, path: &'static str, body: Value, field: &str) -> Result<String, Refusal> {
        let mut request = Request::new(Body::from(body.to_string()));
        *request.method_mut() = Method::PUT;
        *request.uri_mut() = Uri::from_static(path);
        if let Some(remote) = remote {
            request.extensions_mut().insert(remote);
        }
        let response = self.access.serve_for_page(request).boxed().await;
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), MAX_BODY).await.unwrap_or_default();
        if !status.is_success() {
            return Err(Refusal::new(status, format!("The login has failed: {}", String::from_utf8_lossy(&body).trim())));
        }
        let response: Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = response.pointer(field).and_then(Value::as_str).map(str::to_owned);
        text.ok_or_else(|| Refusal::new(StatusCode::BAD_GATEWAY, "The leader's response was incomplete: log in again"))
    }
}
