//! The keys that variables are encrypted with.

use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use crate::handles::{RemoveRootKey, RotateRootKey};
use pannier_state::Table;
use pannier_util::clock::Timestamp;
use pannier_wire::types::variable::{RootKey, RootKeyRotation};

pub async fn list(call: Call) -> HandlerResult {
    let view = call.view_of_tables(&[Table::Variables]).await?;
    call.found(&view, &crate::variables::convert::root_keys(view.state.unfiltered()))
}

pub async fn rotate(call: Call) -> HandlerResult {
    // Whoever asks for a delay has verifiers that would reject the identities of a key that they have not fetched yet.
    if call.query.written("publish_time").and_then(|nanos| nanos.parse().ok()).is_some_and(|nanos| Timestamp(nanos) > Timestamp::now()) {
        return Err(ApiError::bad_request("a new key signs at once, and cannot be published earlier: use -now instead of -prepublish"));
    }
    let id = call.api.server.submit(RotateRootKey { full: call.query.flag("full", false)? }).await?.to_string();
    let state = call.api.server.store().load();
    let key = crate::variables::convert::root_keys(&state).into_iter().find(|key: &RootKey| key.key_id == id).unwrap_or_default();
    call.plain(&RootKeyRotation { key })
}

pub async fn remove(call: Call) -> HandlerResult {
    let known = call.api.server.store().load().root_keys().map(|key| key.id).find(|id| id.to_string() == call.parameter());
    let id = known.ok_or_else(|| ApiError::not_found("root key not found"))?;
    call.api.server.submit(RemoveRootKey { id }).await?;
    Ok(done())
}
