//! One-time tokens: short-lived secrets for URLs, which are exchanged once for the token that created them.

use std::time::{Duration, Instant};

use axum::http::StatusCode;

use super::token_reads::with_digest;
use super::{require_tokens, unknown_caller};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use pannier_auth::Secret;
use pannier_model::acl::OneTimeToken;
use pannier_state::objects::Write;
use pannier_util::clock::Timestamp;
use pannier_wire::types::acl::{self, AclToken, OneTimeTokenExchangeRequest, OneTimeTokenExchangeResponse, OneTimeTokenResponse};

const LIFETIME: Duration = Duration::from_secs(10 * 60);

/// Replaces the earlier one-time token of the caller.
pub async fn create(call: Call) -> HandlerResult {
    let server = &call.api.server;
    let state = server.store().load();
    require_tokens(&state)?;
    let secret = call.secret.as_ref().ok_or_else(unknown_caller)?;
    let token = secret.digest();
    let accessor_id = with_digest(&state, &token).ok_or_else(unknown_caller)?.accessor_id;
    call.api.credential_limit.count(token, "one-time tokens for this token", Instant::now())?;
    let (one_time, sealed_secret) = secret.seal();
    let (digest, expires_at) = (one_time.digest(), Timestamp::now() + LIFETIME);
    let index =
        server.submit(Write::put(OneTimeToken { token, digest, sealed_secret, expires_at, create_index: 0, modify_index: 0 })).await?;
    // A request that is sent again is applied only once, with the secret of its first attempt.
    if server.store().load().object::<OneTimeToken>(&token).is_none_or(|stored| stored.digest != digest) {
        return Err(ApiError::internal("the one-time token was lost or replaced: ask for another one"));
    }
    let one_time_token = acl::OneTimeToken {
        one_time_secret_id: one_time.reveal(),
        accessor_id,
        expires_at: expires_at.rfc3339(),
        create_index: index,
        modify_index: index,
    };
    call.written(index, &OneTimeTokenResponse { index, one_time_token })
}

pub async fn exchange(call: Call) -> HandlerResult {
    let server = &call.api.server;
    let state = server.store().load();
    require_tokens(&state)?;
    let request: OneTimeTokenExchangeRequest = call.json()?;
    let refused = || ApiError::new(StatusCode::FORBIDDEN, "Permission denied: the one-time token is unknown, was used or has expired");
    let one_time: Secret = request.one_time_secret_id.parse().map_err(|_| refused())?;
    let (digest, now) = (one_time.digest(), Timestamp::now());
    let row = state.objects::<OneTimeToken>().find(|row| row.digest == digest && now < row.expires_at).ok_or_else(refused)?;
    let secret = one_time.unseal(&row.sealed_secret, "").ok_or_else(refused)?;
    let index = match server.submit(Write::<OneTimeToken>::delete(row.token).if_index(Some(row.modify_index))).await {
        Err(ServerError::Rejected(_)) => return Err(refused()),
        other => other?,
    };
    // A request with the id of an earlier one succeeds without a write.
    let state = server.store().load();
    if state.object::<OneTimeToken>(&row.token).is_some_and(|stored| stored.digest == digest) {
        return Err(refused());
    }
    let token = AclToken { secret_id: secret.reveal(), ..with_digest(&state, &row.token).ok_or_else(refused)? };
    call.written(index, &OneTimeTokenExchangeResponse { index, token })
}
