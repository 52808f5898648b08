//! Requests that the node of an allocation answers, such as files, logs, usage, commands, restarts and signals.

pub mod exec;
pub mod files;
pub mod images;
pub mod log_search;
pub mod results;
pub(crate) mod routes;

use std::sync::Arc;

use serde_json::json;

use super::ApiError;
use super::call::{Call, HandlerResult, done};
use super::framing;
use super::handles::NodeApi;
use pannier_model::volume_move::PassRequest;
use pannier_model::{AllocId, NodeId};
use pannier_wire::MISSING_NODE_ID;
use pannier_wire::types::allocation::{AllocationRestartRequest, AllocationSignalRequest};
use pannier_wire::types::node::NodeMetaRequest;

pub fn unknown_allocation(id: &str) -> ApiError {
    ApiError::not_found(format!("Unknown allocation {id:?}"))
}

/// The allocation in the path, and its node.
pub(crate) async fn node_of_allocation(call: &Call) -> Result<(AllocId, Arc<dyn NodeApi>), ApiError> {
    let unknown = || unknown_allocation(call.parameter());
    let id: AllocId = call.parameter().parse().map_err(|_| unknown())?;
    // The node can still have the directory of an allocation that the state of the cluster no longer contains.
    if let Some(local) = call.api.nodes.local().filter(|node| node.has_allocation(id)) {
        return Ok((id, local));
    }
    let state = call.api.server.store().load();
    let allocation = state.allocation(id).ok_or_else(unknown)?;
    Ok((id, call.api.path_to_node(allocation.node_id)?))
}

/// The node in `node_id`. The default is the node of this agent.
pub(crate) fn asked_node(call: &Call) -> Result<Arc<dyn NodeApi>, ApiError> {
    match call.query.get("node_id") {
        Some(id) => {
            let id: NodeId = id.parse().map_err(|_| ApiError::not_found(format!("Unknown node {id:?}")))?;
            call.api.path_to_node(id)
        }
        None => call.api.nodes.local().ok_or_else(|| ApiError::bad_request(MISSING_NODE_ID)),
    }
}

pub async fn node_stats(call: Call) -> HandlerResult {
    call.plain(&asked_node(&call)?.host_stats().await?)
}

pub async fn disks(call: Call) -> HandlerResult {
    call.plain(&asked_node(&call)?.disks().await)
}

/// The part of this node. A server sends this request.
pub async fn history(call: Call) -> HandlerResult {
    let node = asked_node(&call)?;
    let query: Option<pannier_history::Query> = call.query.get("selection").and_then(|text| serde_json::from_str(text).ok());
    let response = query.and_then(|query| node.history(&query));
    call.plain(&response.ok_or_else(|| ApiError::bad_request("the selection is not understood: use /v1/history"))?)
}

/// `task` selects one task.
pub async fn allocation_stats(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    call.plain(&node.alloc_stats(id, named(call.query.get("task"))).await?)
}

/// The data of an ended allocation. The node that runs its replacement sends this request.
pub async fn data(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    Ok(framing::bytes(node.data(id, call.query.flag("copier", false)?).await?))
}

/// The node that runs the replacement sends this request when the data is on its disk.
pub async fn release_data(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    node.release_data(id).await?;
    Ok(done())
}

/// One pass over a moving volume. The target of the move sends this request.
pub async fn volume_pass(call: Call) -> HandlerResult {
    let volume = call.id("volume not found")?;
    let number = call.query.number("move_number")?.and_then(|number| u32::try_from(number).ok());
    let number = number.ok_or_else(|| ApiError::bad_request("move_number must be the number of a move"))?;
    let base = call.query.number("base")?;
    let is_last = call.query.flag("last", false)?;
    let request = PassRequest { number, volume, base, is_last, survey: call.body.to_vec() };
    Ok(framing::bytes(asked_node(&call)?.volume_pass(request)?))
}

pub async fn checks(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    call.plain(&node.alloc_checks(id).await?)
}

/// The leader sends this request during a release.
pub async fn refused_ports(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    call.plain(&node.refused_ports(id).await?)
}

pub async fn metadata(call: Call) -> HandlerResult {
    call.plain(&asked_node(&call)?.meta())
}

/// The node's id can be in the query or in the body.
pub async fn change_metadata(call: Call) -> HandlerResult {
    let request: NodeMetaRequest = call.json()?;
    if let Some(key) = request.meta.keys().find(|key| key.is_empty() || key.starts_with('.') || key.ends_with('.')) {
        return Err(ApiError::bad_request(format!("{key:?} cannot be a key of metadata")));
    }
    let node = match named(Some(&request.node_id)) {
        Some(id) => call.api.path_to_node(id.parse().map_err(|_| ApiError::not_found(format!("Unknown node {id:?}")))?)?,
        None => asked_node(&call)?,
    };
    node.change_meta(request.meta)?;
    call.plain(&node.meta())
}

pub async fn collect(call: Call) -> HandlerResult {
    asked_node(&call)?.collect(None).await?;
    Ok(done())
}

pub async fn collect_allocation(call: Call) -> HandlerResult {
    let (id, node) = node_of_allocation(&call).await?;
    node.collect(Some(id)).await?;
    Ok(done())
}

pub async fn restart(call: Call) -> HandlerResult {
    let request: AllocationRestartRequest = call.json_or_default()?;
    let task = named(Some(&request.task_name));
    if request.all_tasks && task.is_some() {
        return Err(ApiError::bad_request("Can't restart all tasks and also a named task"));
    }
    let (id, node) = node_of_allocation(&call).await?;
    node.restart_task(id, task, request.all_tasks).await?;
    call.plain(&json!({}))
}

pub async fn signal(call: Call) -> HandlerResult {
    let request: AllocationSignalRequest = call.json()?;
    if request.signal.is_empty() {
        return Err(ApiError::bad_request("signal must be specified"));
    }
    let (id, node) = node_of_allocation(&call).await?;
    node.signal_task(id, named(Some(&request.task)), request.signal).await?;
    call.plain(&json!({}))
}

pub async fn control(call: Call) -> HandlerResult {
    let request = call.json()?;
    let (id, node) = node_of_allocation(&call).await?;
    node.control(id, request).await?;
    call.plain(&json!({}))
}

/// Treats an empty name as none.
fn named(name: Option<&str>) -> Option<String> {
    name.filter(|name| !name.is_empty()).map(str::to_owned)
}
