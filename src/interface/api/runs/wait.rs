//! Waits for the end of a run or a batch. Unlike a blocking query, this needs no index, and no leader once it has begun.

use std::time::Duration;

use axum::http::StatusCode;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::call::{Call, HandlerResult};
use crate::query::MAX_WAIT;
use crate::{ApiContext, ApiError};
use pannier_state::State;
use pannier_util::go_duration;

/// The pause after a check is this part of the time since the request began. A short run is noticed at once, and a large one that changes
/// all the time costs few checks.
const PAUSE_DIVISOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// Shorter pauses are skipped, because the timer would round them up.
const MIN_PAUSE: Duration = Duration::from_millis(5);

/// The parameter `wait`. Zero if it is missing.
pub(super) fn requested(call: &Call) -> Result<Duration, ApiError> {
    let Some(text) = call.query.get("wait") else { return Ok(Duration::ZERO) };
    let wait = go_duration::parse(text).map_err(|error| ApiError::bad_request(format!("wait: {error}")))?;
    Ok(wait.min(MAX_WAIT))
}

/// Returns when `has_ended` holds, when `wait` has passed, or when the agent stops.
pub(super) async fn until<T: Send + Sync>(
    call: &Call,
    mut changes: watch::Receiver<T>,
    has_ended: impl Fn(&State) -> bool + Send + Sync,
) -> Result<(), ApiError> {
    let begun = Instant::now();
    let deadline = begun + requested(call)?;
    while Instant::now() < deadline {
        changes.mark_unchanged();
        if has_ended(&call.api.server.store().load()) {
            break;
        }
        let pause = MAX_PAUSE.min(begun.elapsed() / PAUSE_DIVISOR);
        let next_check = Instant::now() + pause;
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = sleep_until(deadline) => break,
            () = call.api.stopped() => break,
        }
        if pause >= MIN_PAUSE {
            sleep_until(next_check.min(deadline)).await;
        }
    }
    Ok(())
}

/// Makes the next piece of a streamed body. It fails if the agent stops, so that no client takes the body for complete.
pub(super) async fn unless_stopping<T>(api: &ApiContext, piece: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    tokio::select! {
        biased;
        () = api.stopped() => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the agent stops")),
        result = piece => result,
    }
}

/// The status is 202 if the client has waited in vain.
pub(super) fn respond(call: &Call, value: &impl Serialize, has_ended: bool) -> HandlerResult {
    let mut response = call.plain(value)?;
    if !has_ended && call.query.get("wait").is_some() {
        *response.status_mut() = StatusCode::ACCEPTED;
    }
    Ok(response)
}
