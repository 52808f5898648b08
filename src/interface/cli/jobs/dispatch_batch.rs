//! `job dispatch -batch`: many runs of a parameterized job.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::Deserialize;
use tokio::time::Instant;

use super::batch_line;
use super::dispatch::meta_of;
use super::dispatch_results::{MAX_LISTED, Results};
use crate::batches::progress::{self, Reminder};
use crate::batches::render;
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::jobs::failures::plural;
use crate::output::{note, print};
use crate::wait::{WaitFlags, keep_exit, retry};
use pannier_client::{Client, ClientError};
use pannier_wire::types::job::{JobDispatchBatchRequest, JobDispatchRequest};
use pannier_wire::types::run::Batch;

/// So many runs with the largest payload fit into the body of a request.
const RUNS_PER_REQUEST: usize = 1_000;

/// What the servers have answered to the dispatches.
#[derive(Default)]
struct Submission {
    /// Empty if the cluster has made no batch.
    batch: String,
    ids: Vec<String>,
    refused: Vec<String>,
    reminder: Option<Reminder>,
}

/// A line of the batch file. This is also its JSON form.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Run {
    #[serde(alias = "Meta")]
    pub meta: BTreeMap<String, String>,
    #[serde(alias = "Payload")]
    pub payload: String,
}

/// Parses a batch file into one request per line. `template` provides the values that a line does not set.
///
/// # Errors
/// When a line is neither metadata nor JSON, or the file has no runs.
pub fn runs(source: &str, template: &JobDispatchRequest) -> anyhow::Result<Vec<JobDispatchRequest>> {
    let mut runs = Vec::new();
    for (index, line) in source.lines().enumerate().filter(|(_, line)| !is_skipped(line)) {
        let run = parse_line(line).with_context(|| format!("line {}", index + 1))?;
        let mut request = JobDispatchRequest { payload: run.payload.into_bytes(), ..template.clone() };
        request.meta.extend(run.meta);
        runs.push(request);
    }
    if runs.is_empty() {
        bail!("it contains no runs");
    }
    Ok(runs)
}

/// Whether the line is blank or a comment.
pub fn is_skipped(line: &str) -> bool {
    let line = line.trim();
    line.is_empty() || line.starts_with('#')
}

/// # Errors
/// When the line is neither metadata nor JSON.
pub fn parse_line(line: &str) -> anyhow::Result<Run> {
    let line = line.trim();
    if line.starts_with('{') {
        return Ok(serde_json::from_str(line)?);
    }
    Ok(Run { meta: meta_of(&batch_line::words(line)?)?, ..Run::default() })
}

/// Dispatches the runs. With `-wait`, also waits until they have ended.
///
/// # Errors
/// When the agent cannot be asked, or the timeout expires.
pub async fn dispatch(session: &Session, job: &str, runs: Vec<JobDispatchRequest>, wait: &WaitFlags) -> Outcome {
    let deadline = wait.deadline();
    let count = runs.len();
    let client = &session.client;
    let Submission { batch, ids, refused, reminder } = submit(client, job, &runs).await?;
    for line in refused.iter().take(MAX_LISTED) {
        note(line);
    }
    if !batch.is_empty() && !wait.result_json {
        note(&format!("The runs belong to {batch}; `{}` counts them", render::command("status", namespace(client), &batch)));
    }
    if !wait.is_set() {
        if let Some(reminder) = reminder {
            reminder.dismiss();
        }
        let printed =
            print(&format!("{} of {count} run{} dispatched; `pannier job status {job}` shows them", ids.len(), plural(count as u64)));
        return keep_exit(exit_of(refused.is_empty()), printed.map_err(Into::into));
    }
    // The first runs are in no batch if the last server was upgraded between two requests.
    let whole_batch = readable_batch(client, &batch).await?.filter(|batch| batch.total as usize >= ids.len());
    let mut results = Results::new(ids, refused);
    let mut advice = None;
    if let Some(batch) = whole_batch {
        let ended = progress::until_ended(client, batch, deadline, !wait.result_json).await?;
        Box::pin(results.read_batch(client, &ended)).await?;
        if ended.counts.failed > 0 && !wait.result_json {
            advice = Some(render::advice(&ended));
        }
    } else {
        Box::pin(poll_jobs(client, job, &mut results, count, deadline)).await?;
    }
    if let Some(reminder) = reminder {
        reminder.dismiss();
    }
    let printed = results.print(session, job, wait);
    if let Some(advice) = advice {
        note(&advice);
    }
    keep_exit(exit_of(results.complete_count() == count), printed)
}

/// Sends the runs in parts. Each part is added to the batch of the first one.
async fn submit(client: &Client, job: &str, runs: &[JobDispatchRequest]) -> anyhow::Result<Submission> {
    let mut submission = Submission::default();
    for part in runs.chunks(RUNS_PER_REQUEST) {
        let sent = submission.ids.len() + submission.refused.len();
        let request = JobDispatchBatchRequest { dispatches: part.to_vec(), batch_id: submission.batch.clone(), ..Default::default() };
        let response = match client.dispatch_jobs(job, &request).await {
            Err(error) if sent > 0 => bail!("only the first {sent} of {} runs are confirmed: {error}", runs.len()),
            response => response?,
        };
        if submission.batch.is_empty() && !response.batch_id.is_empty() {
            submission.reminder = Some(Reminder::new(namespace(client), &response.batch_id));
            submission.batch = response.batch_id;
        }
        for (index, outcome) in response.dispatched.into_iter().enumerate() {
            if outcome.error.is_empty() {
                submission.ids.push(outcome.dispatched_job_id);
            } else {
                submission.refused.push(format!("run {}: {}", sent + index + 1, outcome.error));
            }
        }
    }
    Ok(submission)
}

/// `None` if there is no batch, if the agent is too old for the route, or if the token may only list jobs.
async fn readable_batch(client: &Client, id: &str) -> Result<Option<Batch>, ClientError> {
    if id.is_empty() {
        return Ok(None);
    }
    match retry(|| client.batch(id, Duration::ZERO)).await {
        Ok(batch) => Ok(Some(batch)),
        Err(ClientError::Denied { .. } | ClientError::Status { code: 403..=405 | 501, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn poll_jobs(client: &Client, job: &str, results: &mut Results, count: usize, deadline: Option<Instant>) -> anyhow::Result<()> {
    let waiting = results.until_ended(client, job);
    let Some(deadline) = deadline else { return Ok(waiting.await?) };
    let in_time = tokio::time::timeout_at(deadline, waiting).await;
    let Ok(ended) = in_time else {
        bail!("{} of {count} runs have not ended in time; they continue", results.open_count());
    };
    Ok(ended?)
}

fn namespace(client: &Client) -> &str {
    client.namespace().unwrap_or("default")
}

fn exit_of(is_success: bool) -> Exit {
    if is_success { Exit::Ok } else { Exit::OfCommand(Exit::ERROR) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_a_run() {
        let template = JobDispatchRequest { meta: BTreeMap::from([("size".into(), "s".into())]), priority: 7, ..Default::default() };
        let found = runs("# films\nfile=a size=l\n\n{\"Meta\": {\"file\": \"b c\"}, \"Payload\": \"x\"}\n", &template).unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!(found[0].meta, BTreeMap::from([("file".into(), "a".into()), ("size".into(), "l".into())]));
        assert_eq!((found[1].meta["file"].as_str(), found[1].meta["size"].as_str()), ("b c", "s"));
        assert_eq!((found[1].payload.as_slice(), found[1].priority), (&b"x"[..], 7));
        for (bad, part) in [("", "no runs"), ("a=1\nb", "line 2"), ("{\"Mta\": {}}", "line 1")] {
            let problem = format!("{:#}", runs(bad, &template).unwrap_err());
            assert!(problem.contains(part), "{problem}");
        }
    }
}
