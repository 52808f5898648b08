//! `job dispatch -batch`: many runs of a parameterized job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::Deserialize;
use tokio::time::Instant;

use super::dispatch::meta_of;
use super::{batch_line, children};
use crate::api::types::job::{JobDispatchBatchRequest, JobDispatchRequest, JobListStub};
use crate::cli::connection::Session;
use crate::cli::exit::{Exit, Outcome};
use crate::cli::failures::plural;
use crate::cli::output::{note, print, print_json};
use crate::cli::wait::{WaitFlags, has_ended};
use crate::util::clock::Timestamp;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of rejected runs, and of failed runs, that are listed.
const MAX_LISTED: usize = 10;

/// Maximum number of runs in one request.
const BATCH_SIZE: usize = 1_000;

/// A line of the batch file in JSON form.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Run {
    #[serde(alias = "Meta")]
    meta: BTreeMap<String, String>,
    #[serde(alias = "Payload")]
    payload: String,
}

/// Parses a batch file into one request per line. `template` provides the values that a line does not set.
///
/// # Errors
/// When a line is neither metadata nor JSON, or the file has no runs.
pub fn runs(source: &str, template: &JobDispatchRequest) -> anyhow::Result<Vec<JobDispatchRequest>> {
    let mut runs = Vec::new();
    for (number, line) in source.lines().enumerate().map(|(index, line)| (index + 1, line.trim())) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let run = if line.starts_with('{') {
            serde_json::from_str::<Run>(line).with_context(|| format!("line {number}"))?
        } else {
            let meta = batch_line::words(line).and_then(|words| meta_of(&words));
            Run { meta: meta.with_context(|| format!("line {number}"))?, ..Run::default() }
        };
        let mut request = JobDispatchRequest { payload: run.payload.into_bytes(), ..template.clone() };
        request.meta.extend(run.meta);
        runs.push(request);
    }
    if runs.is_empty() {
        bail!("it contains no runs");
    }
    Ok(runs)
}

/// Dispatches the runs. With `-wait`, also waits until they have ended.
///
/// # Errors
/// When the agent cannot be asked, or the timeout expires.
pub async fn dispatch(session: &Session, job: &str, runs: Vec<JobDispatchRequest>, wait: &WaitFlags) -> Outcome {
    let deadline = wait.deadline();
    let count = runs.len();
    let (mut ids, mut refused) = (Vec::new(), Vec::new());
    for part in runs.chunks(BATCH_SIZE) {
        let answer = session.client.dispatch_jobs(job, &JobDispatchBatchRequest { dispatches: part.to_vec() }).await?;
        for outcome in answer.dispatched {
            if outcome.error.is_empty() {
                ids.push(outcome.dispatched_job_id);
            } else {
                refused.push(format!("run {}: {}", ids.len() + refused.len() + 1, outcome.error));
            }
        }
    }
    for line in refused.iter().take(MAX_LISTED) {
        note(line);
    }
    if !wait.is_set() {
        print(&format!("{} of {count} run{} dispatched; `pannier job status {job}` shows them", ids.len(), plural(count as u64)))?;
        return Ok(if refused.is_empty() { Exit::Ok } else { Exit::OfCommand(Exit::ERROR) });
    }
    let ids: BTreeSet<String> = ids.into_iter().collect();
    let ended = until_ended(session, job, &ids, deadline).await?;
    let failed: Vec<&JobListStub> = ended.iter().filter(|child| children::status(child) != "complete").collect();
    if wait.result_json {
        let states: BTreeMap<&str, &str> = ended.iter().map(|child| (child.id.as_str(), children::status(child))).collect();
        print_json(&serde_json::json!({ "JobID": job, "Runs": states, "Refused": refused }))?;
    } else {
        let complete = ended.len() - failed.len();
        print(&format!("{complete} of {count} run{} complete, {} failed", plural(count as u64), failed.len() + refused.len()))?;
        if !failed.is_empty() {
            let listed: Vec<JobListStub> = failed.iter().take(MAX_LISTED).map(|child| (*child).clone()).collect();
            print(&children::table(&listed, Timestamp::now()).render(session.style))?;
        }
    }
    Ok(if failed.is_empty() && refused.is_empty() { Exit::Ok } else { Exit::OfCommand(Exit::ERROR) })
}

async fn until_ended(session: &Session, job: &str, ids: &BTreeSet<String>, deadline: Option<Instant>) -> anyhow::Result<Vec<JobListStub>> {
    loop {
        let mut runs = children::list(&session.client, job).await?;
        runs.retain(|child| ids.contains(&child.id));
        let open = runs.iter().filter(|child| children::condition(child).is_none_or(|condition| !has_ended(condition))).count();
        if open == 0 {
            return Ok(runs);
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            bail!("{open} of {} runs have not ended in time; they continue", ids.len());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
