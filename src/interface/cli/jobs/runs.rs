//! `job runs`: the records of runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::table::{Cell, Table};
use crate::wait::retry;
use crate::{batches, time};
use pannier_client::{Client, ClientError, RunFilter, RunList};
use pannier_util::shell::quoted;
use pannier_wire::types::run::Run;
use pannier_wire::types::status::RunStatus;

/// List the runs of batch jobs with their outcomes, also after garbage collection
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job runs encode
  pannier job runs -reverse
  pannier job runs -status failed -batch batch-0a1b
  pannier job runs -json")]
pub struct RunsArgs {
    /// Whole id of a batch job, or of the job that launched the runs; all jobs without it
    #[arg(value_name = "JOB")]
    job: Option<String>,
    /// Show only the runs of this batch, with all their attempts
    #[arg(long, value_name = "BATCH")]
    batch: Option<String>,
    /// Show only the runs with this status
    #[arg(long, value_name = "STATUS", value_parser = ["queued", "running", "succeeded", "failed", "cancelled"])]
    status: Option<String>,
    /// Show the newest runs first
    #[arg(long)]
    reverse: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RunsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let mut client = session.client;
        let mut batch_id = String::new();
        if let Some(prefix) = &self.batch {
            let batch = batches::find(&client, prefix).await?;
            client = client.in_namespace(&batch.namespace);
            batch_id = batch.id;
        }
        let job = self.job.as_deref().unwrap_or_default();
        let filter = RunFilter { job, batch: &batch_id, status: self.status.as_deref().unwrap_or_default() };
        let first = client.runs(filter, "").await?;
        let mut runs = with_further_pages(&client, filter, first).await?;
        if self.reverse {
            sort_newest_first(&mut runs);
        }
        show(self.json, &runs, || table(&runs).render_or("No runs", session.style))?;
        Ok(Exit::Ok)
    }
}

/// The runs of `page` and of all pages after it. Prints a warning if records are missing.
pub async fn with_further_pages(client: &Client, filter: RunFilter<'_>, mut page: RunList) -> Result<Vec<Run>, ClientError> {
    let mut runs = Vec::new();
    let mut warning = None;
    loop {
        runs.extend(page.runs);
        warning = warning.or(page.warning);
        let token = page.next_token;
        if token.is_empty() {
            break;
        }
        page = retry(|| client.runs(filter, &token)).await?;
    }
    if let Some(warning) = warning {
        note(&format!("Warning: {warning}"));
    }
    Ok(runs)
}

/// The runs of one request have the same time, so their positions decide.
fn sort_newest_first(runs: &mut [Run]) {
    runs.sort_by_cached_key(|run| Reverse((time::nanos(&run.submitted_at), run.batch.as_ref().map(|item| item.position))));
}

fn table(runs: &[Run]) -> Table {
    let mut table = Table::new(["ID", "Status", "Cause", "Exit Code", "Submitted", "Meta"]);
    for run in runs {
        let cause = run.cause.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string);
        let code = run.exit_code.map_or_else(|| "-".to_owned(), |code| code.to_string());
        let submitted = time::at_text(Some(&run.submitted_at));
        table.row([(&run.id).into(), status(run), cause.into(), code.into(), submitted.into(), meta(run).into()]);
    }
    if runs.iter().any(|run| !run.env.is_empty()) {
        table.column("Env", runs.iter().map(|run| pairs(&run.env).into()));
    }
    if runs.iter().any(|run| run.status == RunStatus::Queued) {
        table.column("Queue Position", runs.iter().map(queue_position));
        table.column("Reason", runs.iter().map(waiting_reason));
    }
    table
}

fn status(run: &Run) -> Cell {
    let is_retried = run.batch.as_ref().is_some_and(|item| item.retried);
    let remarks = [(is_retried, "retried"), (run.result_lost, "result lost"), (run.unplaceable, "unplaceable")];
    match remarks.into_iter().find(|(applies, _)| *applies) {
        Some((_, remark)) => format!("{} ({remark})", run.status).into(),
        None => Cell::status(&run.status),
    }
}

fn queue_position(run: &Run) -> Cell {
    run.queue_position.map_or_else(|| "-".to_owned(), |position| position.to_string()).into()
}

fn waiting_reason(run: &Run) -> Cell {
    let has_reason = run.status == RunStatus::Queued && !run.message.is_empty();
    if has_reason { run.message.as_str().into() } else { "-".into() }
}

pub fn meta(run: &Run) -> String {
    pairs(&run.meta)
}

/// Such as `N=3 title='My film'`.
pub fn pairs(values: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = values.iter().map(|(key, value)| format!("{key}={}", quoted(value))).collect();
    pairs.join(" ")
}
