//! Carries out a write once, however often it is sent. Every request passes here on the agent that serves it.
//!
//! | id of the write | a repetition |
//! |---|---|
//! | the client's, for the leader | gets the response from the record in the replicated state, or continues an interrupted attempt |
//! | the client's, for a node or an agent | gets the response from the record in that agent's memory |
//! | an agent's | continues the attempt: agents repeat only what was interrupted, so a recorded response would be of no use |

pub(crate) mod header;
mod identity;
mod sealed_response;

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_LENGTH};
use axum::http::{Method, Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use futures_util::FutureExt as _;
use tower::ServiceExt as _;

use self::identity::Identity;
pub(crate) use self::sealed_response::REPEATED;
use crate::forwarding::wire::BufferedRequest;
use crate::response::text;
use pannier_api::call::CarriedOut;
use pannier_api::routes::ServedBy;
use pannier_api::{ApiError, Target};
use pannier_server::request_claims::{Claim, ClaimError, KeyLocks};
use pannier_server::{Server, request_id};
use pannier_state::requests::records::{MAX_RESPONSE_BYTES, RequestRecord, RequestRecords};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;
use pannier_util::sync::lock;
use pannier_util::task::detach;

/// The writes with a client's id that this agent serves without the leader.
#[derive(Default)]
pub struct Repetitions {
    running: KeyLocks,
    records: Mutex<RequestRecords>,
}

impl Repetitions {
    /// Serves an authorized request with this agent's `api`.
    pub(crate) async fn serve(self: &Arc<Self>, api: &Router, server: Option<&Arc<Server>>, request: Request<Body>) -> Response<Body> {
        let target = Target::of(&request);
        let leader = if target.served_by() == ServedBy::Leader { server } else { None };
        if header::of_client(request.headers()).is_none() && target.batch_token(request.uri()).is_none() {
            return match leader {
                Some(leader) => run_attempt(api, leader, request).await,
                None => call(api, request).await,
            };
        }
        if !target.is_recorded_write(request.uri()) {
            return request_id::scope(random_u128(), call(api, request)).await;
        }
        let mut request = match BufferedRequest::read(request).boxed().await {
            Ok(request) => request,
            Err(rejection) => return *rejection,
        };
        // A repetition may accept other encodings.
        request.headers.remove(ACCEPT_ENCODING);
        // The attempt must reach its record also if the client disconnects, since that is when the client repeats it.
        match detach(Arc::clone(self).serve_once(api.clone(), leader.cloned(), request)).await {
            Ok(Ok(response)) => response,
            Ok(Err(ClaimError::Server(error))) => ApiError::from(error).into_response(),
            Ok(Err(refusal)) => text(StatusCode::UNPROCESSABLE_ENTITY, refusal.to_string()),
            Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("the request was interrupted: {error}")),
        }
    }

    async fn serve_once(
        self: Arc<Self>,
        api: Router,
        leader: Option<Arc<Server>>,
        request: BufferedRequest,
    ) -> Result<Response<Body>, ClaimError> {
        // The body may be a whole snapshot.
        let identity = blocking::in_place(|| match &leader {
            Some(leader) => Identity::in_cluster(&request, leader.config().seal_keys.first().map(Arc::as_ref)),
            None => Identity::on_agent(&request),
        });
        match &leader {
            Some(leader) => once_in_cluster(&api, leader, &request, &identity).boxed().await,
            None => self.once_on_agent(&api, &request, &identity).await,
        }
    }

    async fn once_on_agent(&self, api: &Router, request: &BufferedRequest, identity: &Identity) -> Result<Response<Body>, ClaimError> {
        let fingerprint = identity.fingerprint;
        let _turn = self.running.lock(fingerprint.key).await;
        let at = Timestamp::now();
        if let Some((_, record)) = lock(&self.records).get(fingerprint.key, at) {
            if record.fingerprint != fingerprint {
                return Err(ClaimError::OtherRequest);
            }
            return sealed_response::open(record.response.as_ref().ok_or(ClaimError::UnknownResult)?, &identity.seal_key);
        }
        let response = call(api, request.to_request()).await;
        if !response.status().is_success() {
            return Ok(response);
        }
        let (response, sealed) = sealed_response::seal(response, &identity.seal_key).await;
        // A stream has not succeeded yet.
        if sealed.is_some() {
            let mut records = lock(&self.records);
            let index = records.last_index() + 1;
            records.put(index, Arc::new(RequestRecord { fingerprint, id: 0, at, response: sealed }));
        }
        Ok(response)
    }
}

async fn once_in_cluster(
    api: &Router,
    leader: &Server,
    request: &BufferedRequest,
    identity: &Identity,
) -> Result<Response<Body>, ClaimError> {
    let attempt = match leader.claim_request(identity.fingerprint).await? {
        Claim::Answered(sealed) => return sealed_response::open(&sealed, &identity.seal_key),
        Claim::Open(attempt) => attempt,
    };
    let response = request_id::scope(attempt.id, run_attempt(api, leader, request.to_request())).await;
    if matches!(response.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) {
        // A write may still be committed, so the record stays open.
        return Ok(response);
    }
    if !response.status().is_success() && response.extensions().get::<CarriedOut>().is_none() {
        if let Err(error) = leader.release_request(attempt).await {
            tracing::debug!(%error, "the id of a refused request stays in use");
        }
        return Ok(response);
    }
    let (response, sealed) = sealed_response::seal(response, &identity.seal_key).await;
    if let Some(sealed) = sealed
        && let Err(error) = leader.record_response(attempt, sealed).await
    {
        tracing::debug!(%error, "the response of a request was not recorded");
    }
    Ok(response)
}

/// Runs a request on the leader. A handler may refuse it because of what an earlier attempt wrote; the client must not take that for a
/// request without an effect.
async fn run_attempt(api: &Router, leader: &Server, mut request: Request<Body>) -> Response<Body> {
    if leader.written_before().is_none() {
        return call(api, request).await;
    }
    let is_deletion = request.method() == Method::DELETE;
    request.headers_mut().remove(ACCEPT_ENCODING);
    let response = call(api, request).await;
    if !response.status().is_client_error() || response.extensions().get::<CarriedOut>().is_some() {
        return response;
    }
    let (mut head, body) = response.into_parts();
    if is_deletion && head.status == StatusCode::NOT_FOUND {
        // Nomad's clients need the headers about the cluster.
        head.status = StatusCode::OK;
        head.headers.remove(CONTENT_LENGTH);
        return Response::from_parts(head, Body::empty());
    }
    let refusal = axum::body::to_bytes(body, MAX_RESPONSE_BYTES).await.unwrap_or_default();
    let refusal = String::from_utf8_lossy(&refusal);
    text(head.status, format!("{refusal}\nan earlier attempt of this request was applied, but its response was lost: check the result"))
}

async fn call(api: &Router, request: Request<Body>) -> Response<Body> {
    match api.clone().oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}
