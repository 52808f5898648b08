//! Requests about batches. `start_batch` and `jobs::launch` start them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::wait;
use crate::call::{Call, HandlerResult, done};
use crate::jobs::admission;
use crate::query::Namespace;
use crate::{ApiError, page};
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::batch::{Batch, BatchLimits};
use pannier_model::{JobKey, Text};
use pannier_state::requests::batches::{CancelBatch, DeleteBatch, RetryBatch};
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::run::{self, BatchRetryRequest, BatchRetryResponse};

/// After this time, a wait no longer includes the copies of results. A node may stay unable to send one.
const MAX_COPY_WAIT: Duration = Duration::from_secs(60);

/// `GET /v1/batches`, the oldest first.
pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let namespace = call.query.namespace();
    let job = call.query.get("job").map(Text::from);
    // `Unplaceable` follows from evaluations, and `LostResults` from nodes.
    let view = call.view_of_tables(&[Table::Batches, Table::Evaluations, Table::Nodes]).await?;
    if let Namespace::One(name) = &namespace {
        super::require_namespace(view.state.unfiltered(), name)?;
    }
    call.rendered(&view, move |state| {
        let mut rows = Vec::new();
        for batch in state.batches() {
            let is_of_job = job.as_ref().is_none_or(|job| *job == batch.parent.id);
            if is_of_job && namespace.includes(&batch.parent.namespace) && batch.id.starts_with(&list.prefix) {
                rows.push((batch.create_index, &**batch));
            }
        }
        let page =
            page::paginate(rows, &list, |batch| list.keeps(|_| serde_json::to_value(state.describe_batch(batch)).unwrap_or_default()))?;
        Ok(page.map(|batch| state.describe_batch(batch)))
    })
    .await
}

/// `GET /v1/batch/:id`.
pub async fn read(call: Call) -> HandlerResult {
    let namespace = call.one_namespace()?;
    super::catch_up(&call).await?;
    let batch = find(&call, call.parameter())?;
    require(&call, Capability::ReadJob, &batch)?;
    let changes = call.api.server.store().watch_applied();
    let is_over = |state: &State| state.batch(&namespace, call.parameter()).is_none_or(|batch| is_settled(&call, state, batch));
    wait::until(&call, changes, is_over).await?;
    let batch = find(&call, &batch.id)?;
    let is_settled = is_settled(&call, &call.api.server.store().load(), &batch);
    wait::respond(&call, &describe(&call, &batch), is_settled)
}

/// Whether the batch has ended, and each of its results is copied or counts as lost. If only copies are missing, it asks for them.
fn is_settled(call: &Call, state: &State, batch: &Batch) -> bool {
    if !batch.has_ended() {
        return false;
    }
    if batch.finished_at.is_none_or(|at| Timestamp::now().waited_since(at) >= MAX_COPY_WAIT) {
        return true;
    }
    let awaits_copies = state.is_copying_results(batch) && call.api.server.request_result_copies();
    !awaits_copies
}

/// `PUT /v1/batch/:id/cancel`.
pub async fn cancel(call: Call) -> HandlerResult {
    let batch = find(&call, call.parameter())?;
    require_for_cancel(&call, &batch)?;
    let submitter = call.submitter();
    let index = call.api.server.submit(CancelBatch { namespace: batch.parent.namespace.clone(), id: batch.id.clone(), submitter }).await?;
    let batch = find(&call, &batch.id)?;
    call.written(index, &describe(&call, &batch))
}

/// A token that has started the batch may cancel it, as long as it may start such runs.
fn require_for_cancel(call: &Call, batch: &Batch) -> Result<(), ApiError> {
    let is_own = call.submitter().is_some_and(|caller| batch.was_submitted_by(&caller));
    if is_own && require(call, starting_capability(batch.is_of_images), batch).is_ok() {
        return Ok(());
    }
    require(call, Capability::DeregisterJob, batch)
}

/// Limits can hold back and cancel the runs that a batch already has, so only who may cancel it can change them.
/// A request without `id` may join each batch that has one of its `tokens`.
pub(crate) fn require_for_limits<'a>(
    call: &Call,
    parent: &JobKey,
    id: Option<&Text>,
    tokens: impl Iterator<Item = &'a Text>,
    limits: BatchLimits,
) -> Result<(), ApiError> {
    if limits == BatchLimits::default() {
        return Ok(());
    }
    let state = call.api.server.store().load();
    let ids: BTreeSet<Text> = match id {
        Some(id) => BTreeSet::from([Text::clone(id)]),
        None => tokens.filter_map(|token| state.run_with_token(parent, token)?.batch).collect(),
    };
    // The server reports an unknown batch.
    for batch in ids.iter().filter_map(|id| state.batch(&parent.namespace, id)) {
        if limits.or(batch.limits) != batch.limits {
            require_for_cancel(call, batch)?;
        }
    }
    Ok(())
}

/// `PUT /v1/batch/:id/retry`. It needs the same rights as the start of the batch.
pub async fn retry(call: Call) -> HandlerResult {
    let request: BatchRetryRequest = call.json_or_default()?;
    let batch = find(&call, call.parameter())?;
    require(&call, starting_capability(batch.is_of_images), &batch)?;
    if batch.is_of_images {
        check_templates(&call, &batch)?;
    }
    let namespace = batch.parent.namespace.clone();
    let retry = RetryBatch { namespace, id: batch.id.clone(), includes_cancelled: request.cancelled, submitter: call.submitter() };
    let outcome = call.api.server.submit(retry).await?;
    let batch = find(&call, &batch.id)?;
    let response = BatchRetryResponse { retried: outcome.retried, remaining: outcome.remaining, batch: describe(&call, &batch) };
    call.written(outcome.index, &response)
}

fn check_templates(call: &Call, batch: &Batch) -> Result<(), ApiError> {
    let state = call.api.server.store().load();
    for template in state.batch_templates(&batch.parent.namespace, &batch.id) {
        admission::check(call, &call.principal, &state, &template)?;
    }
    Ok(())
}

/// `DELETE /v1/batch/:id`.
pub async fn delete(call: Call) -> HandlerResult {
    let batch = find(&call, call.parameter())?;
    require(&call, Capability::PurgeJob, &batch)?;
    call.api.server.submit(DeleteBatch { namespace: batch.parent.namespace.clone(), id: batch.id.clone() }).await?;
    Ok(done())
}

pub(super) fn starting_capability(is_of_images: bool) -> Capability {
    if is_of_images { Capability::RegisterJob } else { Capability::DispatchJob }
}

/// It checks no rights.
pub(super) fn find(call: &Call, id: &str) -> Result<Arc<Batch>, ApiError> {
    let namespace = call.one_namespace()?;
    let state = call.api.server.store().load();
    state.batch(&namespace, id).cloned().ok_or_else(|| ApiError::not_found("batch not found"))
}

pub(super) fn describe(call: &Call, batch: &Batch) -> run::Batch {
    call.visible(call.api.server.store().load()).describe_batch(batch)
}

/// The denial does not name the job of the batch, which the caller may not know.
fn require(call: &Call, capability: Capability, batch: &Batch) -> Result<(), ApiError> {
    if authorize(&call.principal, capability, Resource::Job(&batch.parent)) {
        return Ok(());
    }
    Err(ApiError::denied_for(capability, &format!("the job of batch {}", batch.id)))
}
