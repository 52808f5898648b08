//! `GET /v1/jobs`.

use crate::call::{Call, HandlerResult};
use crate::page::{self, Page};
use crate::query::{ListQuery, Namespace};
use crate::{ApiError, VisibleState};
use pannier_model::Job;
use pannier_state::Table;
use pannier_wire::types::job::JobListStub;

/// The tables with the data of a row. Its counts depend on allocations and evaluations.
pub const TABLES: [Table; 4] = [Table::Jobs, Table::Allocations, Table::Evaluations, Table::Batches];

/// `meta=true` adds each job's metadata.
pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let namespace = call.query.namespace();
    let with_meta = call.query.flag("meta", false)?;
    let view = call.view_of_tables(&TABLES).await?;
    call.rendered(&view, move |state| stubs(state, &namespace, &list, with_meta, |_| true)).await
}

/// The requested page of the jobs for which `wanted` is true.
pub fn stubs(
    state: &VisibleState,
    namespace: &Namespace,
    list: &ListQuery,
    with_meta: bool,
    wanted: impl Fn(&Job) -> bool,
) -> Result<Page<JobListStub>, ApiError> {
    let within = page::jobs_with_prefix(namespace, &list.prefix);
    let keep = |job: &&Job| Ok(job.key.id.starts_with(&list.prefix) && wanted(job) && list.keeps(|_| state.job_for_filter(job))?);
    let page = page::seek(within, |range| state.jobs_by_key(range).map(|job| &**job), |job| job.key.clone(), list, keep)?;
    Ok(page.map(|job| state.job_stub(job, with_meta)))
}
