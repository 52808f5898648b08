//! `GET /v1/jobs/results`.

use crate::call::{Call, HandlerResult};
use crate::page;
use pannier_model::job_result::{self};
use pannier_state::Table;
use pannier_wire::types::job_result::JobResult;

pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let namespace = call.query.namespace();
    let view = call.view_of_tables(&[Table::Jobs]).await?;
    call.rendered(&view, move |state| {
        let within = page::jobs_with_prefix(&namespace, &list.prefix);
        let keep = |row: &&job_result::JobResult| {
            Ok(row.key.id.starts_with(&list.prefix) && list.keeps(|_| serde_json::to_value(JobResult::from(*row)).unwrap_or_default())?)
        };
        let page = page::seek(within, |range| state.job_results_by_key(range).map(|row| &**row), |row| row.key.clone(), &list, keep)?;
        Ok(page.map(JobResult::from))
    })
    .await
}
