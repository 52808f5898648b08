//! `/v1/agent/program`: describes the program that an agent runs, and replaces it.

use std::sync::PoisonError;

use axum::body::Body;
use futures_util::{StreamExt as _, TryStreamExt as _};

use super::require_this_agent;
use crate::ApiError;
use crate::call::{Call, HandlerResult, done};
use pannier_wire::types::program::AgentProgram;

/// `node_id` and `server_id` select an agent. Requests for other agents were forwarded before.
pub async fn read(call: Call) -> HandlerResult {
    require_this_agent(&call)?;
    let state = call.api.agent.program().state().await;
    call.plain(&AgentProgram {
        path: state.path.to_string_lossy().into_owned(),
        version: call.api.agent.description().version,
        sha256: state.checksum,
        processor: std::env::consts::ARCH.to_owned(),
        node_id: call.api.nodes.local().map(|node| node.node_id().to_string()).unwrap_or_default(),
        ready: state.ready,
        problem: state.problem.unwrap_or_default(),
        taken_back: state.taken_back.unwrap_or_default(),
    })
}

/// `sha256` is the checksum of the program in the body. The response is sent after the program is installed. Then the agent restarts.
pub async fn replace(mut call: Call) -> HandlerResult {
    require_this_agent(&call)?;
    let checksum = call.query.get("sha256").filter(|text| text.len() == 64).map(str::to_ascii_lowercase);
    let checksum = checksum.ok_or_else(|| ApiError::bad_request("sha256 is missing: the program's checksum, in hexadecimal"))?;
    let body = std::mem::replace(call.stream.get_mut().unwrap_or_else(PoisonError::into_inner), Body::empty());
    let content = body.into_data_stream().map_err(Into::into).boxed();
    let replaced = call.api.agent.program().replace(checksum, content).await;
    replaced.map_err(|rejection| ApiError::bad_request(rejection.to_string()))?;
    Ok(done())
}
