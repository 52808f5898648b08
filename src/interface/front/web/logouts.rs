//! Records logouts in the replicated state, so that copies of a session's cookie become invalid on every server.
//!
//! A server records at most 30 logouts of a token in ten minutes. Further ones only delete the browser's cookie.

use axum::body::Body;
use axum::http::{Method, Request, Response, StatusCode, Uri};
use axum::response::IntoResponse;
use futures_util::FutureExt as _;
use serde::Serialize;

use super::WebAccess;
use crate::forwarding::on_leader;
use crate::internal_routes::RECORD_LOGOUT;
use pannier_api::{ApiError, MAX_BODY};
use pannier_model::TokenId;
use pannier_model::security::ApiToken;
use pannier_model::web_logout::WebLogout;
use pannier_server::Server;
use pannier_state::objects::Write;
use pannier_state::requests::{Request as _, Responder, ServerError};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// The reason why a logout was not recorded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotRecorded(String);

/// Releases below level 4 have stored an API token that is named after the session.
pub fn has_ended(state: &State, session: TokenId) -> bool {
    let name = ApiToken::logout_name(session);
    state.object::<WebLogout>(&session).is_some() || state.security().api_tokens.values().any(|token| *token.name == *name)
}

impl WebAccess {
    pub(super) async fn record_logout(&self, session: TokenId, expires_at: Timestamp) -> Result<(), NotRecorded> {
        let logout = WebLogout { session, expires_at, create_index: 0, modify_index: 0 };
        let response = serve_logout_record(&self.server, put(RECORD_LOGOUT, &logout)?).await;
        if response.status().is_success() {
            return Ok(());
        }
        let text = axum::body::to_bytes(response.into_body(), MAX_BODY).await.unwrap_or_default();
        Err(NotRecorded(String::from_utf8_lossy(&text).trim().to_owned()))
    }
}

/// Serves a request for [`RECORD_LOGOUT`] here or on the leader.
pub async fn serve_logout_record(server: &Server, request: Request<Body>) -> Response<Body> {
    on_leader(server, request, |request| store_logout(server, request).map(IntoResponse::into_response)).await
}

/// Also deletes the records of sessions that have expired.
async fn store_logout(server: &Server, request: Request<Body>) -> Result<StatusCode, ApiError> {
    let body = axum::body::to_bytes(request.into_body(), MAX_BODY).await.map_err(|error| ApiError::internal(error.to_string()))?;
    let logout: WebLogout = serde_json::from_slice(&body).map_err(|error| ApiError::internal(error.to_string()))?;
    propose(server, Write::put(logout).into()).await?;
    let (state, now) = (server.store().load(), Timestamp::now());
    let expired = state.objects::<WebLogout>().filter(|row| row.expires_at <= now);
    let writes: Vec<_> = expired.map(|row| Write::<WebLogout>::delete(row.session).into()).collect();
    if !writes.is_empty()
        && let Err(error) = propose(server, Command::WriteObjects { writes }).await
    {
        tracing::debug!(%error, "expired logouts stay until the next logout");
    }
    Ok(StatusCode::OK)
}

async fn propose(server: &Server, command: Command) -> Result<(), ServerError> {
    server.execute(command.into_operation(Responder::new(&mut None))).await
}

fn put(path: &'static str, body: &impl Serialize) -> Result<Request<Body>, NotRecorded> {
    let mut request = Request::new(Body::from(serde_json::to_vec(body).map_err(|error| NotRecorded(error.to_string()))?));
    *request.method_mut() = Method::PUT;
    *request.uri_mut() = Uri::from_static(path);
    Ok(request)
}
