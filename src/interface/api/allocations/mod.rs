//! Allocations: lists, one allocation, and stopping it.

pub(crate) mod convert;
pub(crate) mod routes;

use std::sync::Arc;

use super::call::{Call, HandlerResult};
use super::filter::Filter;
use super::handles::StopAllocation;
use super::page::{self, Page};
use super::query::{ListQuery, Namespace};
use super::{ApiError, VisibleState};
use crate::allocations::convert::StubFields;
use pannier_model::{AllocId, Allocation};
use pannier_state::{State, Table};
use pannier_wire::convert::optional_id;
use pannier_wire::types::allocation::AllocationStopResponse;

pub(crate) const NOT_FOUND: &str = "alloc not found";

/// `resources` (default false) and `task_states` (default true) add these parts to each row.
pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let namespace = call.query.namespace();
    let fields = StubFields { resources: call.query.flag("resources", false)?, task_states: call.query.flag("task_states", true)? };
    let view = call.view_of_tables(&[Table::Allocations]).await?;
    call.rendered(&view, move |state| Ok(select(state, &namespace, &list)?.map(|row| state.allocation_stub(row, fields)))).await
}

/// By creation; with a prefix, by id.
pub fn select<'a>(state: &'a VisibleState, namespace: &Namespace, list: &ListQuery) -> Result<Page<&'a Arc<Allocation>>, ApiError> {
    let keep = |row: &&Arc<Allocation>| {
        let json = |filter: &Filter| serde_json::to_value(state.allocation_in_full(row, filter.mentions("Job"))).unwrap_or_default();
        Ok(namespace.includes(&row.job.key.namespace) && list.keeps(json)?)
    };
    if list.prefix.is_empty() {
        return page::seek(page::all_keys(), |range| state.allocations_by_creation(range), |row| (row.create_index, row.id), list, keep);
    }
    let numbers = page::ids_with_prefix(&list.prefix, |number| number);
    page::seek(page::all_keys(), |range| state.allocations_by_id(range, numbers), |row| row.id, list, keep)
}

pub async fn read(call: Call) -> HandlerResult {
    let id: AllocId = call.id(NOT_FOUND)?;
    let index_of = |state: &State| state.allocation(id).map_or_else(|| state.table_index(Table::Allocations), |row| row.modify_index);
    let view = call.view(&[Table::Allocations], index_of).await?;
    let row = view.state.allocation(id).ok_or_else(|| ApiError::not_found(NOT_FOUND))?;
    call.found(&view, &view.state.allocation_in_full(row, true))
}

pub async fn stop(call: Call) -> HandlerResult {
    let no_shutdown_delay = call.query.flag("no_shutdown_delay", false)?;
    let reschedule = call.query.flag("reschedule", false)?;
    let stopped = call.api.server.submit(StopAllocation { id: call.id(NOT_FOUND)?, no_shutdown_delay, reschedule }).await?;
    let response = AllocationStopResponse { eval_id: optional_id(stopped.eval_id), index: stopped.index };
    call.written(stopped.index, &response)
}
