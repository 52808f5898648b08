//! `GET /v1/job/:id/explain`: why the instances of a job are on their nodes, or why they have none.

use crate::call::{Call, HandlerResult};
use pannier_wire::types::explain::JobExplanation;

pub async fn explain(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    if !call.query.stale()? {
        call.api.server.read_barrier(false).await?;
    }
    let mut explanation = JobExplanation::from(&call.api.server.explain_job(key).await?);
    let state = call.visible(call.api.server.store().load());
    for placed in explanation.groups.iter_mut().flat_map(|group| &mut group.placed) {
        state.remove_hidden_allocations(&mut placed.preempted_allocations);
    }
    call.plain(&explanation)
}
