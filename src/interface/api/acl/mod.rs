//! Access control: tokens, policies, roles, and the ways to get a token.
//!
//! Every write that can change the rights of a token needs `IssueCredentials`. That includes deleting a policy, which may say `deny`.

pub(crate) mod bootstrap;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod one_time;
pub(crate) mod policies;
pub(crate) mod rate_limit;
pub mod rights;
pub(crate) mod roles;
pub(crate) mod routes;
pub(crate) mod token_reads;
pub(crate) mod tokens;

use std::sync::Arc;

use axum::http::StatusCode;

use crate::ApiError;
use crate::call::Call;
use pannier_auth::{Capability, Resource};
use pannier_model::acl::Token;
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_wire::TOKEN_NOT_FOUND;

/// Nomad's limits, in characters.
const MAX_NAME: usize = 128;
pub(crate) const MAX_TEXT: usize = 256;

/// The most policies or roles that a token or a role can have.
const MAX_LINKS: usize = 1000;

/// Fails on a standalone agent; in a new cluster, the front holds writes back until it is created.
/// Scripts search for the beginning of the text, which is the same in Nomad.
pub(crate) fn require_tokens(state: &State) -> Result<(), ApiError> {
    if state.security().is_initialized() {
        return Ok(());
    }
    Err(ApiError::bad_request("ACL support disabled: this agent runs alone; `acl { enabled = true }` in its configuration enables tokens"))
}

/// Whether the caller may read all tokens, policies and roles. Others read only their own.
fn manages(call: &Call) -> bool {
    require_management(call).is_ok()
}

fn require_management(call: &Call) -> Result<(), ApiError> {
    call.require(Capability::AclManage, Resource::Cluster)
}

/// The token of the request, if it is valid. The operator's token is not stored as one.
fn own_token(call: &Call, state: &State) -> Option<Arc<Token>> {
    state.token(&call.token?).filter(|token| token.is_valid(Timestamp::now()))
}

/// The error for a request that needs a token of its own, and has no valid one.
fn unknown_caller() -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, TOKEN_NOT_FOUND)
}

pub(crate) fn check_name(noun: &str, name: &str) -> Result<(), ApiError> {
    if (1..=MAX_NAME).contains(&name.len()) && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-') {
        return Ok(());
    }
    let name: String = name.chars().take(MAX_TEXT).collect();
    Err(ApiError::bad_request(format!("invalid name {name:?} for the {noun}: use 1 to {MAX_NAME} letters, digits and `-`")))
}

pub(crate) fn check_length(what: &str, text: &str) -> Result<(), ApiError> {
    if text.chars().count() > MAX_TEXT {
        return Err(ApiError::bad_request(format!("{what} is longer than {MAX_TEXT} characters")));
    }
    Ok(())
}

/// Removes repeated policies or roles, and keeps their order.
fn distinct<T: PartialEq>(plural: &str, links: Vec<T>) -> Result<Vec<T>, ApiError> {
    if links.len() > MAX_LINKS {
        return Err(ApiError::bad_request(format!("at most {MAX_LINKS} {plural} are allowed")));
    }
    let mut kept = Vec::new();
    for link in links {
        if !kept.contains(&link) {
            kept.push(link);
        }
    }
    Ok(kept)
}
