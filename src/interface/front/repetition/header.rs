//! The header with the id of a request. A client may choose the id; otherwise the first agent that may have to repeat the request does.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use sha2::{Digest as _, Sha256};

use super::identity::{hash, shortened};
use pannier_api::token_of;
use pannier_util::random::random_u128;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-pannier-request-id");

/// Begins an id that an agent chose. Such an id is random, so no other request has it.
const OF_AGENT: &str = "pannier-agent-";

/// Begins a client's id that was hashed with its token.
const BOUND: &str = "pannier-caller-";

fn value(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(REQUEST_ID).map(HeaderValue::as_bytes).filter(|id| !id.is_empty())
}

fn set(headers: &mut HeaderMap, prefix: &str, number: u128) {
    let id = HeaderValue::try_from(format!("{prefix}{number:032x}")).expect("letters, digits and dashes are valid in a header");
    headers.insert(REQUEST_ID, id);
}

pub(crate) fn add_if_missing(headers: &mut HeaderMap) {
    if value(headers).is_none() {
        set(headers, OF_AGENT, random_u128());
    }
}

/// The id, unless an agent chose it.
pub(super) fn of_client(headers: &HeaderMap) -> Option<&[u8]> {
    value(headers).filter(|id| !id.starts_with(OF_AGENT.as_bytes()))
}

/// Makes a client's id differ between callers, for a node, which does not get their tokens.
pub(crate) fn bind_to_token(headers: &mut HeaderMap) {
    if let Some(id) = of_client(headers)
        && !id.starts_with(BOUND.as_bytes())
    {
        let bound = hash(&[id, token_of(headers).unwrap_or_default().as_bytes()]);
        set(headers, BOUND, shortened(&bound));
    }
}

/// The id as a number, or a random number without one. Leaders of all releases compute the same, so each can continue a request with an
/// agent's id.
pub(crate) fn hashed(headers: &HeaderMap) -> u128 {
    value(headers).map_or_else(random_u128, |id| shortened(&Sha256::digest(id).into()))
}
