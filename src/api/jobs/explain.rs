//! `GET /v1/job/:id/explain`: why the instances of a job are on their nodes, or why they have none.

use crate::call::{Call, HandlerResult};
use crate::types::explain::JobExplanation;

pub async fn explain(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    if !call.query.stale()? {
        call.api.server.read_barrier(false).await?;
    }
    let explanation = call.api.server.explain_job(key).await?;
    call.plain(&JobExplanation::from(&explanation))
}
