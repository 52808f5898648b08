//! Forwards API requests between agents: converts the bodies of the two HTTP stacks, and marks forwarded requests.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body as ApiBody;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use bytes::Bytes;
use http_body_util::BodyExt as _;

use super::caller::ForwardedCaller;
use crate::repetition::header as id_header;
use crate::response::text;
use pannier_api::call::Source;
use pannier_api::{NO_LEADER, Target};
use pannier_auth::Principal;
use pannier_model::actor::Actor;
use pannier_rpc::{Channel, RpcError};
use pannier_util::go_duration;
use pannier_util::query_string;

/// Prefix for the path of a forwarded API request.
pub const API_PREFIX: &str = "/http";

/// The operator's token, as Nomad's clients send it.
pub const TOKEN: HeaderName = HeaderName::from_static("x-nomad-token");

/// Set by a server that forwards a request. The receiver forwards it again only on a detour. Its value is a [`ForwardedCaller`].
pub const FORWARDED: HeaderName = HeaderName::from_static("x-pannier-forwarded");

/// Set by a node that forwards a request from root's socket.
pub const OF_ROOT: HeaderName = HeaderName::from_static("x-pannier-of-root");

/// Set in a response when the server does not lead.
pub const NOT_LEADER: HeaderName = HeaderName::from_static("x-pannier-not-leader");

/// A request with its whole body, so that it can be sent more than once.
#[derive(Clone)]
pub struct BufferedRequest {
    pub method: Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub principal: Principal,
    pub source: Option<Source>,
    /// The local user who has sent the request.
    actor: Option<Arc<Actor>>,
}

impl BufferedRequest {
    /// Reads the body, up to the limit of its route. Adds a request id if there is none.
    pub async fn read(request: Request<ApiBody>) -> Result<Self, Box<Response<ApiBody>>> {
        let limit = Target::of(&request).body_limit();
        let (mut head, body) = request.into_parts();
        let too_large = |_| Box::new(text(StatusCode::PAYLOAD_TOO_LARGE, format!("the request body is larger than {limit} bytes")));
        let body = axum::body::to_bytes(body, limit).await.map_err(too_large)?;
        id_header::add_if_missing(&mut head.headers);
        let principal = head.extensions.remove().unwrap_or_default();
        let source = head.extensions.remove();
        let actor = head.extensions.remove();
        Ok(Self { method: head.method, uri: head.uri, headers: head.headers, body, principal, source, actor })
    }

    pub fn id(&self) -> u128 {
        id_header::hashed(&self.headers)
    }

    pub fn to_request(&self) -> Request<ApiBody> {
        let mut request = Request::new(ApiBody::from(self.body.clone()));
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        request.extensions_mut().insert(self.principal.clone());
        if let Some(source) = self.source {
            request.extensions_mut().insert(source);
        }
        if let Some(actor) = &self.actor {
            request.extensions_mut().insert(Arc::clone(actor));
        }
        request
    }
}

/// Removes the headers that belong to the incoming connection. On the last hop it also removes the credentials: they were already checked,
/// and nodes must not learn the operator's token.
fn remove_hop_headers(headers: &mut HeaderMap, is_last_hop: bool) {
    for name in [header::CONNECTION, header::HOST, header::TRANSFER_ENCODING, header::UPGRADE, header::CONTENT_LENGTH] {
        headers.remove(name);
    }
    if is_last_hop {
        id_header::bind_to_token(headers);
        headers.insert(FORWARDED, HeaderValue::from_static("1"));
        for name in [TOKEN, header::AUTHORIZATION, header::COOKIE, OF_ROOT] {
            headers.remove(name);
        }
    }
}

/// Forwards a request to another agent's API. The response streams.
pub async fn send(channel: &Channel, mut request: Request<ApiBody>, is_last_hop: bool) -> Result<Response<ApiBody>, RpcError> {
    remove_hop_headers(request.headers_mut(), is_last_hop);
    transmit(channel, request).await
}

/// Forwards a request with its caller, including the token.
pub async fn send_to_leader(channel: &Channel, request: Request<ApiBody>) -> Result<Response<ApiBody>, RpcError> {
    send_as(ForwardedCaller::of(request.extensions()), channel, request).await
}

/// The same, to a server that may pass the request on to the leader.
pub async fn send_on_detour(channel: &Channel, request: Request<ApiBody>) -> Result<Response<ApiBody>, RpcError> {
    let mut caller = ForwardedCaller::of(request.extensions());
    caller.is_detour = true;
    send_as(caller, channel, request).await
}

async fn send_as(caller: ForwardedCaller, channel: &Channel, mut request: Request<ApiBody>) -> Result<Response<ApiBody>, RpcError> {
    let caller = caller.to_header().ok_or_else(|| RpcError::Failed("bad caller".to_owned()))?;
    let headers = request.headers_mut();
    remove_hop_headers(headers, false);
    headers.remove(header::COOKIE);
    headers.remove(OF_ROOT);
    headers.insert(FORWARDED, caller);
    transmit(channel, request).await
}

async fn transmit(channel: &Channel, request: Request<ApiBody>) -> Result<Response<ApiBody>, RpcError> {
    let (mut head, body) = request.into_parts();
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    head.uri = format!("{API_PREFIX}{target}").parse().map_err(|_| RpcError::Failed(format!("bad path {target:?}")))?;
    head.extensions = axum::http::Extensions::new();
    let body = body.map_err(Into::into).boxed_unsync();
    let (mut head, body) = channel.send(Request::from_parts(head, body)).await?.into_parts();
    crate::audit::note_response(&mut head.headers);
    Ok(Response::from_parts(head, ApiBody::new(body)))
}

/// Converts a received request for the API and removes the path prefix.
pub fn from_wire(request: hyper::Request<hyper::body::Incoming>) -> Option<Request<ApiBody>> {
    let (mut head, body) = request.into_parts();
    let target = head.uri.path_and_query()?.as_str().strip_prefix(API_PREFIX)?.to_owned();
    head.uri = target.parse().ok()?;
    Some(Request::from_parts(head, ApiBody::new(body)))
}

pub fn to_wire(response: Response<ApiBody>) -> Response<pannier_rpc::Body> {
    response.map(|body| body.map_err(Into::into).boxed_unsync())
}

/// A 503 response that tells the client when to retry.
pub fn unavailable(reason: impl Into<String>) -> Response<ApiBody> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, reason);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

/// The response when there is no leader.
pub fn no_leader() -> Response<ApiBody> {
    let mut response = unavailable(NO_LEADER);
    response.headers_mut().insert(NOT_LEADER, HeaderValue::from_static("1"));
    response
}

/// Time-out for the head of a forwarded request's response.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The time-out for a request. A blocking query (`index`) adds its `wait` (by default 5 minutes) and a sixteenth of that. So does a request
/// that waits for the end of a release, a run or a batch.
pub fn timeout(uri: &Uri) -> Duration {
    let parameter = |name: &str| query_string::raw_value(uri.query()?, name);
    let awaits_end = || [Method::GET, Method::PUT].iter().any(|method| Target::new(method, uri).awaits_end(uri));
    if parameter("index").is_none() && !awaits_end() {
        return HEAD_TIMEOUT;
    }
    let wait = parameter("wait").and_then(|text| go_duration::parse(text).ok()).filter(|wait| !wait.is_zero());
    let wait = wait.unwrap_or(Duration::from_secs(300));
    HEAD_TIMEOUT + wait.min(Duration::from_secs(600)).mul_f64(17.0 / 16.0)
}

/// Whether a write responds only when its release has ended.
pub fn awaits_release(uri: &Uri) -> bool {
    let target = Target::new(&Method::PUT, uri);
    target.awaits_end(uri) && !target.starts_run()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_for_a_run_or_a_batch_extends_the_time_out() {
        for uri in ["/v1/runs?wait=2m", "/v1/run/a?wait=2m", "/v1/batch/a?wait=2m"] {
            assert!(timeout(&Uri::from_static(uri)) > Duration::from_secs(120), "{uri}");
        }
        assert_eq!(timeout(&Uri::from_static("/v1/run/a")), HEAD_TIMEOUT);
    }

    #[test]
    fn the_operators_token_goes_to_servers_only() {
        let headers = || -> HeaderMap {
            let all = [("x-nomad-token", "secret"), ("authorization", "Bearer secret"), ("host", "a:1"), ("accept", "text/plain")];
            all.into_iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
        };
        let names = |is_last_hop| {
            let mut headers = headers();
            remove_hop_headers(&mut headers, is_last_hop);
            let mut names: Vec<String> = headers.keys().map(ToString::to_string).collect();
            names.sort();
            names
        };
        assert_eq!(names(false), ["accept", "authorization", "x-nomad-token"]);
        assert_eq!(names(true), ["accept", "x-pannier-forwarded"]);
    }
}
