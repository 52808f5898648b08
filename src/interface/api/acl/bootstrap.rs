//! The first management token, for a caller who has none.

use axum::http::StatusCode;

use super::require_tokens;
use super::tokens::{NewToken, store};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_auth::{Loopback, Principal, Secret};
use pannier_model::acl::AclBootstrap;
use pannier_state::State;
use pannier_wire::types::acl::{AclBootstrapRequest, BOOTSTRAP_TOKEN};

pub async fn bootstrap(call: Call) -> HandlerResult {
    let state = call.api.server.store().load();
    require_tokens(&state)?;
    let open = state.object::<AclBootstrap>(&()).filter(|bootstrap| bootstrap.is_open).ok_or_else(|| already_done(&state))?;
    // The front gives these principals only to the operators of a server's own machine.
    if !matches!(call.principal, Principal::Root | Principal::Loopback(Loopback::User)) {
        let problem = "Permission denied: ACL bootstrap works only on a server's own machine, for root, the agent's user and the members of \
                       the group `pannier`, and not from a task or through a proxy: run `sudo pannier acl bootstrap` there";
        return Err(ApiError::new(StatusCode::FORBIDDEN, problem));
    }
    let request: Option<AclBootstrapRequest> = call.json_or_default()?;
    let secret = match request.unwrap_or_default().bootstrap_secret.trim() {
        "" => Some(Secret::generate_uuid()),
        text => text.parse::<Secret>().ok().filter(Secret::is_uuid),
    };
    let secret = secret.ok_or_else(|| ApiError::bad_request("invalid acl token: BootstrapSecret must be a UUID"))?;
    if secret.digest() == state.security().operator_token {
        return Err(ApiError::bad_request("invalid acl token: BootstrapSecret must differ from the operator's token"));
    }
    let token = NewToken {
        name: BOOTSTRAP_TOKEN.into(),
        is_management: true,
        policies: Vec::new(),
        roles: Vec::new(),
        is_global: true,
        expires_at: None,
    };
    match store(&call, token.into_stored(&secret), &secret, Some(open.modify_index)).await {
        Ok(token) => call.written(token.create_index, &token),
        Err(error) if error.status == StatusCode::CONFLICT => Err(already_done(&call.api.server.store().load())),
        Err(error) => Err(error),
    }
}

/// Scripts search for the beginning of this text, which is the same in Nomad.
fn already_done(state: &State) -> ApiError {
    let index = state.object::<AclBootstrap>(&()).map_or(1, |bootstrap| bootstrap.modify_index);
    ApiError::bad_request(format!(
        "ACL bootstrap already done (reset index: {index}): the operator's token was made with the cluster, and is in \
         server/operator-token in the data directory of the first server. `pannier acl bootstrap` as root on a server makes another one"
    ))
}
