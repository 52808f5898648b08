//! `GET /v1/runs`.

use axum::response::Response;
use serde_json::Value;

use crate::call::{Call, HandlerResult, View};
use crate::page::Page;
use crate::query::ListQuery;
use crate::router::add_warning;
use crate::{ApiError, VisibleState};
use pannier_auth::{Capability, Resource};
use pannier_model::run::{RunRecord, RunStatus};
use pannier_model::run_archive::{RunCursor, RunOrder, RunQuery};
use pannier_model::{JobKey, Text};
use pannier_wire::types::run::Run;
use pannier_wire::types::status;

/// The default size of a page, and the largest.
const PAGE_ROWS: usize = 1000;

pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let mut query = query_of(&call, &list)?;
    super::catch_up(&call).await?;
    let state = call.visible(call.api.server.store().load());
    super::require_namespace(state.unfiltered(), &query.namespace)?;
    if let Some(prefix) = call.query.get("batch") {
        query.batch = Some(resolve_batch(&state, &query.namespace, prefix)?);
    }
    let may_read = |key: &JobKey| state.allows(Capability::ReadJob, Resource::Job(key));
    let mut records = Vec::new();
    let mut unreadable = 0;
    let limit = query.limit;
    // A token contains the ID of a run, so a page ends only at a run that the caller may read.
    let next = loop {
        let page = call.api.server.list_runs(query.clone()).await?;
        unreadable = page.unreadable.max(unreadable);
        records.extend(page.records.into_iter().filter(|record| may_read(&record.key)));
        if let Some(record) = records.get(limit) {
            break Some(RunCursor::of(record));
        }
        if page.next.as_ref().is_none_or(|next| may_read(&JobKey::new(query.namespace.clone(), next.id.clone()))) {
            break page.next;
        }
        // The caller may read few of the runs, and small pages would take many searches to skip the others.
        query.limit = PAGE_ROWS;
        query.cursor = page.next;
    };
    records.truncate(limit);

    let next_token = next.map(|cursor| cursor.to_string());
    let view = View { index: state.index().max(1), state };
    let page = Page { rows: records, next_token };
    let mut response = call.rendered(&view, move |state| filtered(state, page, &list)).await?;
    warn_of_unreadable(&mut response, unreadable);
    Ok(response)
}

/// The ID of the only batch that begins with `prefix`.
fn resolve_batch(state: &VisibleState, namespace: &str, prefix: &str) -> Result<Text, ApiError> {
    // The caller may be allowed to read the runs, but not their parent.
    if let Some(batch) = state.unfiltered().batch(namespace, prefix) {
        return Ok(batch.id.clone());
    }
    let mut matching = state.batches().filter(|batch| *batch.parent.namespace == *namespace && batch.id.starts_with(prefix));
    let first = matching.next().ok_or_else(|| ApiError::not_found(format!("batch {prefix:?} not found in namespace {namespace:?}")))?;
    if let Some(second) = matching.next() {
        return Err(ApiError::bad_request(format!("{prefix:?} matches several batches, such as {} and {}", first.id, second.id)));
    }
    Ok(first.id.clone())
}

fn filtered(state: &VisibleState, page: Page<RunRecord>, list: &ListQuery) -> Result<Page<Run>, ApiError> {
    let mut rows = Vec::new();
    for record in page.rows {
        let run = state.run(&record);
        if !list.keeps(|_| filter_input(&run))? {
            continue;
        }
        if rows.len() == page_size(list) {
            return Ok(Page { rows, next_token: Some(RunCursor::of(&record).to_string()) });
        }
        rows.push(run);
    }
    Ok(Page { rows, next_token: page.next_token })
}

/// A filter refuses unknown fields, so it also gets those that only some runs have.
fn filter_input(run: &Run) -> Value {
    let mut value = serde_json::to_value(run).unwrap_or_default();
    if let Some(fields) = value.as_object_mut() {
        for name in ["Batch", "Cause", "QueuePosition", "Result"] {
            fields.entry(name).or_insert(Value::Null);
        }
    }
    value
}

fn page_size(list: &ListQuery) -> usize {
    if list.per_page == 0 { PAGE_ROWS } else { list.per_page.min(PAGE_ROWS) }
}

pub(crate) fn warn_of_unreadable(response: &mut Response, count: u64) {
    if count > 0 {
        add_warning(response, &format!("the list may lack up to {count} runs: no reachable server has their records"));
    }
}

/// Without the batch, whose ID may be shortened.
fn query_of(call: &Call, list: &ListQuery) -> Result<RunQuery, ApiError> {
    if call.query.get("sort").is_some() {
        return Err(ApiError::bad_request("runs cannot be sorted: they are listed by ID, or newest first with reverse=true"));
    }
    let cursor = |token: &str| token.parse::<RunCursor>().map_err(|_| ApiError::bad_request(format!("invalid next_token {token:?}")));
    Ok(RunQuery {
        namespace: call.one_namespace()?,
        job: call.query.get("job").map(Text::from),
        batch: None,
        status: call.query.get("status").map(parse_status).transpose()?,
        cursor: list.next_token.as_deref().map(cursor).transpose()?,
        limit: if list.filter.is_some() { PAGE_ROWS } else { page_size(list) },
        prefix: list.prefix.as_str().into(),
        order: if list.reverse { RunOrder::NewestFirst } else { RunOrder::ById },
    })
}

fn parse_status(word: &str) -> Result<RunStatus, ApiError> {
    match status::RunStatus::from(word) {
        status::RunStatus::Queued => Ok(RunStatus::Queued),
        status::RunStatus::Running => Ok(RunStatus::Running),
        status::RunStatus::Succeeded => Ok(RunStatus::Succeeded),
        status::RunStatus::Failed => Ok(RunStatus::Failed),
        status::RunStatus::Cancelled => Ok(RunStatus::Cancelled),
        status::RunStatus::Other(_) => {
            Err(ApiError::bad_request(format!("status must be queued, running, succeeded, failed or cancelled, not {word:?}")))
        }
    }
}
