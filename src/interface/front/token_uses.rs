//! Records when tokens were last used. A request only reads the stored time. If that is old, a background task asks the leader to write it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode, Uri};
use axum::response::IntoResponse;
use futures_util::FutureExt as _;

use crate::forwarding::on_leader;
use crate::internal_routes::RECORD_TOKEN_USE;
use pannier_api::ApiError;
use pannier_auth::Secret;
use pannier_model::acl::Token;
use pannier_model::security::Digest;
use pannier_server::Server;
use pannier_state::Command;
use pannier_state::requests::{Request as _, Responder};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;
use pannier_util::task::TaskSet;

/// A token causes at most one write in this time.
const PRECISION: Duration = Duration::from_secs(10 * 60);

pub struct TokenUses {
    /// `None` on an agent that knows no tokens.
    server: Option<Arc<Server>>,
    /// The start of each write that has not succeeded. Writes fail while a server runs an earlier release.
    attempts: Arc<Mutex<HashMap<Digest, Timestamp>>>,
    writes: TaskSet,
}

impl TokenUses {
    pub fn new(server: Option<Arc<Server>>) -> Self {
        Self { server, attempts: Arc::default(), writes: TaskSet::default() }
    }

    /// Notes the use of a request's token, if it is a valid API token.
    pub fn note(&self, token: Option<&str>) {
        let Some(server) = &self.server else { return };
        let Some(digest) = token.and_then(|text| text.parse::<Secret>().ok()).map(|secret| secret.digest()) else { return };
        let now = Timestamp::now();
        if !server.store().load().token(&digest).is_some_and(|token| is_due(&token, now)) {
            return;
        }
        {
            let mut attempts = lock(&self.attempts);
            if attempts.get(&digest).is_some_and(|start| now.waited_since(*start) < PRECISION) {
                return;
            }
            attempts.retain(|_, start| now.waited_since(*start) < PRECISION);
            attempts.insert(digest, now);
        }
        let (server, attempts) = (Arc::clone(server), Arc::clone(&self.attempts));
        self.writes.spawn(async move {
            let mut request = Request::new(Body::from(digest.to_vec()));
            *request.method_mut() = Method::PUT;
            *request.uri_mut() = Uri::from_static(RECORD_TOKEN_USE);
            if serve(&server, request).boxed().await.status() == StatusCode::OK {
                lock(&attempts).remove(&digest);
            }
        });
    }
}

fn is_due(token: &Token, now: Timestamp) -> bool {
    token.is_valid(now) && token.last_used_at.is_none_or(|last| now.waited_since(last) >= PRECISION)
}

/// Serves a request for [`RECORD_TOKEN_USE`] here or on the leader. Its body is the digest of the token.
pub async fn serve(server: &Server, request: Request<Body>) -> Response<Body> {
    on_leader(server, request, |request| store(server, request).map(IntoResponse::into_response)).await
}

async fn store(server: &Server, request: Request<Body>) -> Result<StatusCode, ApiError> {
    let body = axum::body::to_bytes(request.into_body(), size_of::<Digest>()).await.unwrap_or_default();
    let digest = Digest::try_from(&body[..]).map_err(|_| ApiError::bad_request("the body is no digest"))?;
    let (state, now) = (server.store().load(), Timestamp::now());
    if let Some(token) = state.token(&digest).filter(|token| is_due(token, now)) {
        let command = Command::from(state.token_update(Token { last_used_at: Some(now), ..Token::clone(&token) }));
        server.execute(command.into_operation(Responder::new(&mut None))).await?;
    }
    Ok(StatusCode::OK)
}
