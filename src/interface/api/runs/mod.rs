//! Requests about runs and batches. A run is a batch job, so it has the permissions of that job; a batch has those of its parent.

pub(crate) mod batches;
mod ending;
pub(crate) mod entries;
pub(crate) mod list;
mod live_output;
mod node;
mod output;
pub(crate) mod parameters;
mod positions;
mod results;
pub(crate) mod routes;
pub(crate) mod rules;
mod single;
mod specification;
mod start;
mod start_batch;
mod templates;
mod wait;

use crate::ApiError;
use crate::call::Call;
use pannier_state::State;

/// A misspelt namespace must not look like one without runs.
fn require_namespace(state: &State, name: &str) -> Result<(), ApiError> {
    if state.has_namespace(name) { Ok(()) } else { Err(ApiError::not_found(format!("namespace {name:?} not found"))) }
}

/// Waits until this server has every confirmed write, unless the client accepts old data.
async fn catch_up(call: &Call) -> Result<(), ApiError> {
    if !call.query.stale()? {
        let is_consistent = call.query.flag("consistent", false)?;
        call.api.server.read_barrier(is_consistent).await?;
    }
    Ok(())
}
