//! Deployments: lists, one deployment, and its allocations.

pub(crate) mod routes;

use std::sync::Arc;

use super::call::{Call, HandlerResult, is_short};
use super::handles::{DeploymentChange, FailDeployment, PauseDeployment, PromoteDeployment, SetAllocationHealth, SkipWindows};
use super::page::{self, Page};
use super::query::{ListQuery, Namespace};
use super::{ApiError, VisibleState};
use crate::allocations::convert::StubFields;
use pannier_model::{AllocId, DeploymentId};
use pannier_state::{Command, State, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::deployment::{
    Deployment, DeploymentAllocHealthRequest, DeploymentPauseRequest, DeploymentPromoteRequest, DeploymentUpdateResponse,
    DeploymentWeightRequest,
};

pub(crate) const NOT_FOUND: &str = "deployment not found";

pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let namespace = call.query.namespace();
    let view = call.view_of_tables(&[Table::Deployments]).await?;
    call.rendered(&view, move |state| Ok(select(state, &namespace, &list)?.map(|row| Deployment::from(&**row)))).await
}

/// By creation; with a prefix, by id.
pub fn select<'a>(
    state: &'a VisibleState,
    namespace: &Namespace,
    list: &ListQuery,
) -> Result<Page<&'a Arc<pannier_model::Deployment>>, ApiError> {
    let keep = |row: &&Arc<pannier_model::Deployment>| {
        Ok(namespace.includes(&row.job.key.namespace)
            && list.keeps(|_| serde_json::to_value(Deployment::from(&***row)).unwrap_or_default())?)
    };
    if list.prefix.is_empty() {
        return page::seek(page::all_keys(), |range| state.deployments_by_creation(range), |row| (row.create_index, row.id), list, keep);
    }
    page::seek(page::ids_with_prefix(&list.prefix, DeploymentId), |range| state.deployments_by_id(range), |row| row.id, list, keep)
}

pub async fn read(call: Call) -> HandlerResult {
    let id: DeploymentId = call.id(NOT_FOUND)?;
    let index_of = |state: &State| state.deployment(id).map_or_else(|| state.table_index(Table::Deployments), |row| row.modify_index);
    let view = call.view(&[Table::Deployments], index_of).await?;
    let row = view.state.deployment(id).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    call.found(&view, &Deployment::from(&**row))
}

pub async fn allocations(call: Call) -> HandlerResult {
    let id: DeploymentId = call.id(NOT_FOUND)?;
    let view = call.view_of_tables(&[Table::Allocations]).await?;
    let job = view.state.deployment(id).ok_or_else(|| ApiError::not_found(NOT_FOUND))?.job.key.clone();
    call.rendered_unless(is_short(view.state.allocations_of_job(&job)), &view, move |state| {
        let fields = StubFields { resources: false, task_states: true };
        let rows = state.allocations_of_job(&job).filter(|row| row.deployment == Some(id));
        Ok(Page { rows: rows.map(|row| state.allocation_stub(row, fields)).collect(), next_token: None })
    })
    .await
}

pub async fn fail(call: Call) -> HandlerResult {
    let change = call.api.server.submit(FailDeployment { id: call.id(NOT_FOUND)? }).await?;
    changed(&call, &change)
}

pub async fn pause(call: Call) -> HandlerResult {
    let request: DeploymentPauseRequest = call.json()?;
    check_body_id(&call, &request.deployment_id)?;
    let change = call.api.server.submit(PauseDeployment { id: call.id(NOT_FOUND)?, pause: request.pause }).await?;
    changed(&call, &change)
}

pub async fn promote(call: Call) -> HandlerResult {
    let request: DeploymentPromoteRequest = call.json()?;
    check_body_id(&call, &request.deployment_id)?;
    let id: DeploymentId = call.id(NOT_FOUND)?;
    // The server reports the end of a deployment, whatever the groups are.
    let has_ended = call.api.server.store().load().deployment(id).is_some_and(|row| !row.status.is_active());
    if !has_ended && request.all != request.groups.is_empty() {
        return Err(ApiError::bad_request("name the groups to promote, or all of them"));
    }
    let groups = (!request.all).then_some(request.groups);
    let change = call.api.server.submit(PromoteDeployment { id, groups }).await?;
    changed(&call, &change)
}

pub async fn skip_windows(call: Call) -> HandlerResult {
    let site = call.parameters.get(1).map(|name| name.as_str().into());
    let change = call.api.server.submit(SkipWindows { id: call.id(NOT_FOUND)?, site }).await?;
    changed(&call, &change)
}

pub async fn set_weight(call: Call) -> HandlerResult {
    let request: DeploymentWeightRequest = call.json()?;
    let weight = request.weight.and_then(|weight| u8::try_from(weight).ok()).filter(|weight| *weight <= 100);
    let weight = weight.ok_or_else(|| ApiError::bad_request("`Weight` must be a percentage: 0 to 100"))?;
    let deployment = call.id(NOT_FOUND)?;
    crate::ingress::check_split(&call.api.server.store().load(), deployment)?;
    let command = Command::SetCanaryWeight { deployment, weight, at: Timestamp::now() };
    let index = call.api.server.submit(command).await?;
    changed(&call, &DeploymentChange { eval_id: None, index, reverted_to: None })
}

pub async fn set_health(call: Call) -> HandlerResult {
    let request: DeploymentAllocHealthRequest = call.json()?;
    check_body_id(&call, &request.deployment_id)?;
    let healthy = allocation_ids(&request.healthy_allocation_ids)?;
    let unhealthy = allocation_ids(&request.unhealthy_allocation_ids)?;
    if healthy.is_empty() && unhealthy.is_empty() {
        return Err(ApiError::bad_request("name the allocations that are healthy or unhealthy"));
    }
    if healthy.iter().any(|id| unhealthy.contains(id)) {
        return Err(ApiError::bad_request("an allocation cannot be healthy and unhealthy"));
    }
    let change = call.api.server.submit(SetAllocationHealth { id: call.id(NOT_FOUND)?, healthy, unhealthy }).await?;
    changed(&call, &change)
}

pub async fn unblock(call: Call) -> HandlerResult {
    let id: DeploymentId = call.id(NOT_FOUND)?;
    call.api.server.store().load().deployment(id).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    Err(ApiError::bad_request("can't unblock a deployment that is not blocked: only deployments of several regions are"))
}

fn changed(call: &Call, change: &DeploymentChange) -> HandlerResult {
    call.written(change.index, &DeploymentUpdateResponse::from(change))
}

fn allocation_ids(ids: &[String]) -> Result<Vec<AllocId>, ApiError> {
    ids.iter().map(|id| id.parse().map_err(|_| ApiError::bad_request(format!("invalid allocation id {id:?}")))).collect()
}

/// The body can contain the deployment's id, which must then be the one in the path.
fn check_body_id(call: &Call, id: &str) -> Result<(), ApiError> {
    if id.is_empty() || id == call.parameter() { Ok(()) } else { Err(ApiError::bad_request("Deployment ID does not match")) }
}
