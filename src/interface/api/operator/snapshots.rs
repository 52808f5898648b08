//! Saves the whole state as an archive, and restores it.

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest as _, Sha256};

use crate::ApiError;
use crate::call::{Call, HandlerResult};
use pannier_util::clock::Timestamp;
use pannier_wire::archive::{self, ArchiveMeta};

/// With `stale=true`, saves the state of this server, even if there is no leader.
pub async fn save(call: Call) -> HandlerResult {
    let saved = call.api.cluster.save_state(call.query.stale()?).await?;
    let now = Timestamp::now();
    let meta = ArchiveMeta {
        id: format!("{}-{}-{}", saved.term, saved.index, now.0 / 1_000_000),
        index: saved.index,
        term: saved.term,
        created: now.rfc3339(),
        build: pannier_util::version::build().to_owned(),
        ..ArchiveMeta::default()
    };
    let packed = tokio::task::spawn_blocking(move || {
        let archive = archive::pack(&meta, &saved.bytes)?;
        let digest = Sha256::digest(&archive);
        Ok::<_, archive::ArchiveError>((archive, digest))
    });
    let (archive, digest) = packed.await.map_err(snapshot_error)?.map_err(snapshot_error)?;
    let mut response = (StatusCode::OK, [(CONTENT_TYPE, "application/x-gzip")], Body::from(archive)).into_response();
    set(&mut response, "digest", &format!("sha-256={}", STANDARD.encode(digest)));
    set(&mut response, "x-nomad-index", &saved.index.to_string());
    Ok(response)
}

/// The body is an archive. An invalid archive changes nothing.
pub async fn restore(call: Call) -> HandlerResult {
    let (state, current, is_forced) = (unpack(&call).await?, call.api.server.store().load(), call.query.flag("force", false)?);
    let checked = tokio::task::spawn_blocking(move || {
        // The restore itself reports a state that cannot be read.
        if !is_forced && let Ok(saved) = pannier_state::snapshot::decode(&state) {
            super::restore_plan::check_sticky_disks(&current, &saved)?;
        }
        Ok::<_, ApiError>(state)
    });
    let state = checked.await.map_err(snapshot_error)??;
    let index = call.api.cluster.restore_state(state).await?;
    let mut response = StatusCode::OK.into_response();
    set(&mut response, "x-nomad-index", &index.to_string());
    Ok(response)
}

/// The encoded state in the archive that is the body.
pub(crate) async fn unpack(call: &Call) -> Result<Vec<u8>, ApiError> {
    if call.body.is_empty() {
        return Err(ApiError::bad_request("Request body is empty"));
    }
    let body = call.body.clone();
    let unpacked = tokio::task::spawn_blocking(move || archive::unpack(&body)).await.map_err(snapshot_error)?;
    let (_, state) = unpacked.map_err(|error| ApiError::bad_request(format!("failed to restore the snapshot: {error}")))?;
    Ok(state)
}

fn set(response: &mut Response, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
}

fn snapshot_error(error: impl std::fmt::Display) -> ApiError {
    ApiError::internal(format!("the snapshot could not be made: {error}"))
}
