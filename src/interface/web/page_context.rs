//! The context of a request for a page: the state, the viewer and the HTTP API.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use futures_util::future::BoxFuture;
use maud::{Html, html};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

use crate::failing_jobs::FailingJobs;
use crate::quorum::{KnownServers, LostContact};
use crate::sent_forms::{FormDigest, SentForms};
use pannier_api::renderer::Renderer;
use pannier_api::{MISSING_CAPABILITY_HEADER, Remote, VisibleState};
use pannier_auth::Principal;
use pannier_state::{State, Store};
use pannier_util::query_string;
use pannier_util::random::random_u128;
use pannier_wire::types::alert::Condition;

/// Handles a request to the HTTP API, including the check of permissions.
pub type ApiHandler = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// The minimum age of the state: the time since the last contact with a leader, or for a leader, with the other servers.
pub type Staleness = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Maximum size of an API response that a page uses, in bytes.
const MAX_RESPONSE_SIZE: usize = 32 << 20;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The data that all requests share.
pub struct Site {
    pub store: Arc<Store>,
    pub api: ApiHandler,
    pub staleness: Staleness,
    /// The key for [`PageContext::form_proof`]. It is the same on all servers.
    pub form_key: [u8; 32],
    pub(crate) renderer: Arc<Renderer>,
    pub(crate) failing_jobs: FailingJobs,
    pub(crate) known_servers: KnownServers,
    pub(crate) sent_forms: Arc<SentForms>,
}

impl Site {
    pub fn new(store: Arc<Store>, api: ApiHandler, staleness: Staleness, form_key: [u8; 32], renderer: Arc<Renderer>) -> Arc<Self> {
        Arc::new(Self {
            store,
            api,
            staleness,
            form_key,
            renderer,
            failing_jobs: FailingJobs::default(),
            known_servers: KnownServers::default(),
            sent_forms: Arc::default(),
        })
    }
}

/// The user of a page.
#[derive(Clone)]
pub struct Viewer {
    pub principal: Principal,
    /// The token for requests to the API.
    pub token: Option<String>,
    /// Whether the user has logged in, and can log out.
    pub has_session: bool,
}

impl Viewer {
    pub fn without_token(principal: Principal) -> Self {
        Self { principal, token: None, has_session: false }
    }

    /// By a login, or in the request, as `pannier ui -authenticate` sends it.
    pub fn has_token(&self) -> bool {
        self.has_session || self.token.is_some()
    }

    /// Adds the way out for a viewer without a token.
    fn explain_denial(&self, message: String) -> String {
        if self.has_token() {
            return message;
        }
        format!(
            "{}. Set NOMAD_TOKEN (the operator's token is in server/operator-token in the first server's data directory), and open the \
             pages with `pannier ui -authenticate`",
            message.trim_end_matches('.')
        )
    }

    /// Whether the viewer has the rights of the policy `anonymous`.
    pub(crate) fn has_anonymous_policy(&self) -> bool {
        matches!(&self.principal, Principal::Client(client) if client.is_anonymous)
    }

    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_else(|| Self::without_token(Principal::Anonymous))
    }
}

/// The context of a request.
#[derive(Clone)]
pub struct PageContext {
    pub site: Arc<Site>,
    pub state: VisibleState,
    pub viewer: Viewer,
    /// The same state, for decisions. Pages show only what [`Self::state`] has.
    pub(crate) unfiltered: Arc<State>,
    /// Set while the state may be old.
    pub(crate) lost_contact: Option<Arc<LostContact>>,
    /// The forms of this page send it, so that the same form can be told from an equal one.
    form_id: u128,
    /// The form that is being carried out.
    pub(crate) sent_form: Option<FormDigest>,
    parameters: Vec<(String, String)>,
    /// Whether a user waits for the page. Updates in the background have more time.
    is_navigation: bool,
    /// The script has asked for the page, to update one that is open.
    pub(crate) is_update: bool,
    remote: Option<Remote>,
    /// Empty, except after [`Self::with_conditions`].
    pub(crate) conditions: Arc<[Condition]>,
}

/// An error of the API.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    pub status: StatusCode,
    pub message: String,
}

impl RequestError {
    pub fn bad(message: impl Into<String>) -> Self {
        Self { status: StatusCode::BAD_REQUEST, message: message.into() }
    }

    /// An error after which a write may still be carried out stays one, so that the browser keeps the form for another attempt.
    pub fn into_refusal(self) -> Result<Self, Self> {
        if matches!(self.status, StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) {
            Err(self)
        } else {
            Ok(self)
        }
    }

    pub fn timeout() -> Self {
        Self { status: StatusCode::GATEWAY_TIMEOUT, message: "the node does not answer; try again later".to_owned() }
    }
}

impl FromRequestParts<Arc<Site>> for PageContext {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, site: &Arc<Site>) -> Result<Self, Self::Rejection> {
        let query = parts.uri.query().unwrap_or_default();
        let viewer = Viewer::of(&parts.extensions);
        let state = site.store.load();
        let is_for = |kind: &str| parts.headers.get("sec-fetch-dest").is_some_and(|destination| destination == kind);
        let mut context = Self {
            site: Arc::clone(site),
            state: VisibleState::new(Arc::clone(&state), viewer.principal.clone()),
            viewer,
            unfiltered: state,
            lost_contact: None,
            form_id: random_u128(),
            sent_form: None,
            parameters: query_string::parse(query).unwrap_or_default(),
            is_navigation: is_for("document"),
            is_update: is_for("empty"),
            remote: parts.extensions.get().cloned(),
            conditions: Arc::default(),
        };
        context.lost_contact = LostContact::find(&context).await.map(Arc::new);
        Ok(context)
    }
}

impl PageContext {
    /// Adds the conditions of the cluster, which `pannier status` also shows. Listing them is costly in a large cluster.
    pub(crate) async fn with_conditions(&self) -> Self {
        Self { conditions: Box::pin(crate::pages::alerts::conditions(self)).await.into(), ..self.clone() }
    }

    /// Like [`Self::with_conditions`], for a page that shows only the states of jobs. Conditions change only those of routed jobs.
    pub(crate) async fn for_states(&self, has_routes: bool) -> Self {
        if has_routes { self.with_conditions().await } else { self.clone() }
    }

    /// A parameter of the page's address. Empty if it is not there.
    pub fn parameter(&self, name: &str) -> &str {
        self.parameters.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// The namespace that the viewer has chosen. `None` means all; links to Nomad's interface have `*` for that.
    pub fn namespace(&self) -> Option<&str> {
        Some(self.parameter("namespace")).filter(|name| !["", "*"].contains(name))
    }

    /// Whether lists have the objects of this namespace.
    pub fn shows(&self, namespace: &str) -> bool {
        self.namespace().is_none_or(|chosen| chosen == namespace)
    }

    /// Sends a request to the API, and parses the response. `path` must be percent-encoded.
    pub async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: &impl Serialize) -> Result<T, RequestError> {
        Self::parse(self.open(method, path, body).await?.into_body()).await
    }

    /// Like [`Self::get`], for lists whose headers say where they go on.
    pub async fn get_with_headers<T: DeserializeOwned>(&self, path: &str) -> Result<(T, HeaderMap), RequestError> {
        let (head, body) = self.open(Method::GET, path, &()).await?.into_parts();
        Ok((Self::parse(body).await?, head.headers))
    }

    async fn parse<T: DeserializeOwned>(body: Body) -> Result<T, RequestError> {
        let bytes = axum::body::to_bytes(body, MAX_RESPONSE_SIZE).await;
        let bytes =
            bytes.map_err(|error| RequestError { status: StatusCode::BAD_GATEWAY, message: format!("the answer broke off: {error}") })?;
        // Some responses are empty.
        let bytes = if bytes.is_empty() { b"null".as_slice() } else { &bytes };
        serde_json::from_slice(bytes)
            .map_err(|error| RequestError { status: StatusCode::BAD_GATEWAY, message: format!("unexpected answer: {error}") })
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.call(Method::GET, path, &()).await
    }

    /// Like [`Self::get`], for details that come from other machines. One that does not answer must not hold up the page.
    pub async fn get_soon<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.get_within(Duration::from_millis(if self.is_navigation { 500 } else { 2000 }), path).await
    }

    pub async fn get_within<T: DeserializeOwned>(&self, limit: Duration, path: &str) -> Result<T, RequestError> {
        tokio::time::timeout(limit, self.get(path)).await.unwrap_or_else(|_| Err(RequestError::timeout()))
    }

    /// Like [`Self::call`], but returns the response with its body as a stream.
    pub async fn open(&self, method: Method, path: &str, body: &impl Serialize) -> Result<Response<Body>, RequestError> {
        let body = if method == Method::PUT {
            serde_json::to_vec(body).map_err(|error| RequestError::bad(error.to_string()))?
        } else {
            Vec::new()
        };
        let id = self.sent_form.filter(|_| !method.is_safe()).map(|form| request_id(form, &method, path, &body));
        let is_of_form = id.is_some();
        let mut request = Request::new(Body::from(body));
        request.headers_mut().extend(id.map(|id| (HeaderName::from_static("x-pannier-request-id"), id)));
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().map_err(|error| RequestError::bad(format!("{error}")))?;
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        // The API then refuses what it tolerates only for Nomad's clients, such as an empty policy.
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static("pannier/web"));
        let response = self.send(request).await?;
        if is_of_form {
            self.catch_up_with(response.headers()).await;
        }
        Ok(response)
    }

    /// The next page shows this server's state, which must have the write.
    async fn catch_up_with(&self, response: &HeaderMap) {
        let Some(index) = response.get("x-nomad-index").and_then(|value| value.to_str().ok()?.parse::<u64>().ok()) else { return };
        let store = &self.site.store;
        let mut applied = store.watch_applied();
        // A page that is behind updates itself.
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, applied.wait_for(|_| store.load().index() >= index)).await;
    }

    /// Sends a request to the API with the viewer's token.
    pub async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, RequestError> {
        if let Some(token) = &self.viewer.token
            && let Ok(mut value) = HeaderValue::from_str(token)
        {
            value.set_sensitive(true);
            request.headers_mut().insert(HeaderName::from_static("x-nomad-token"), value);
        }
        // The viewer may be behind a proxy on this machine, and must not get the rights of loopback.
        if self.viewer.has_anonymous_policy() {
            request.headers_mut().insert(header::FORWARDED, HeaderValue::from_static("for=unknown"));
        }
        if let Some(remote) = self.remote.clone() {
            request.extensions_mut().insert(remote);
        }
        let response = (self.site.api)(request).await;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let missing = response.headers().get(MISSING_CAPABILITY_HEADER).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let text = axum::body::to_bytes(response.into_body(), MAX_RESPONSE_SIZE).await.unwrap_or_default();
        let mut message = String::from_utf8_lossy(&text).trim().to_owned();
        if let Some(missing) = missing.filter(|missing| !message.contains(missing.as_str())) {
            message = format!("{message}: the request needs {missing}");
        }
        if status == StatusCode::FORBIDDEN {
            message = self.viewer.explain_denial(message);
        }
        Err(RequestError { status, message: if message.is_empty() { status.to_string() } else { message } })
    }

    /// Every form contains this value. Pages of other sites cannot read it, so they cannot submit our forms.
    pub fn form_proof(&self) -> String {
        // Anybody can read the value of anonymous viewers, so it differs from that of this machine's users.
        let token = self.viewer.token.as_deref().unwrap_or(if self.viewer.has_anonymous_policy() { "anonymous" } else { "" });
        let digest = Sha256::new().chain_update(self.site.form_key).chain_update(token).finalize();
        hex::encode(&digest[..16])
    }

    /// The hidden fields of every form that [`crate::actions`] carries out.
    pub fn form_fields(&self) -> Html {
        html! {
            input type="hidden" name="proof" value=(self.form_proof());
            input type="hidden" name="form" value=(format!("{:032x}", self.form_id));
        }
    }
}

fn request_id(form: FormDigest, method: &Method, path: &str, body: &[u8]) -> HeaderValue {
    let digest = Sha256::new().chain_update(form).chain_update(format!("{method} {path} ")).chain_update(body).finalize();
    HeaderValue::try_from(hex::encode(digest)).expect("hexadecimal digits are valid in a header")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_tells_a_viewer_without_a_token_how_to_use_one() {
        let mut viewer = Viewer::without_token(Principal::Anonymous);
        assert!(viewer.explain_denial("Permission denied".to_owned()).contains("pannier ui -authenticate"));
        viewer.has_session = true;
        assert_eq!(viewer.explain_denial("Permission denied".to_owned()), "Permission denied");
    }
}
