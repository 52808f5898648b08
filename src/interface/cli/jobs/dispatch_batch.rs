//! `job dispatch -batch`: many runs of a parameterized job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde::Deserialize;
use tokio::time::Instant;

use super::dispatch::meta_of;
use super::{batch_line, children};
use crate::connection::Session;
use crate::exit::{Exit, Outcome};
use crate::jobs::failures::plural;
use crate::output::{note, print, print_json};
use crate::wait::{WaitFlags, has_ended, has_succeeded, keep_exit, retry};
use pannier_client::{Client, ClientError};
use pannier_util::clock::Timestamp;
use pannier_wire::types::job::{JobDispatchBatchRequest, JobDispatchRequest, JobListStub, JobSummary};
use pannier_wire::types::job_result::JobResult;
use pannier_wire::types::status::{ConditionStatus, JobStatus};

/// Shortest pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The pause is at least this many times as long as a poll takes, so that a large batch does not keep the server busy.
const PAUSE_PER_POLL: u32 = 4;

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
        let response = session.client.dispatch_jobs(job, &JobDispatchBatchRequest { dispatches: part.to_vec() }).await?;
        for outcome in response.dispatched {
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
        let printed =
            print(&format!("{} of {count} run{} dispatched; `pannier job status {job}` shows them", ids.len(), plural(count as u64)));
        return keep_exit(exit_of(refused.is_empty()), printed.map_err(Into::into));
    }
    let mut results = Results { open: ids.into_iter().collect(), refused, ..Results::default() };
    let waiting = results.until_ended(&session.client, job);
    match deadline {
        None => waiting.await?,
        Some(deadline) => {
            let Ok(ended) = tokio::time::timeout_at(deadline, waiting).await else {
                bail!("{} of {count} runs have not ended in time; they continue", results.open.len());
            };
            ended?;
        }
    }
    keep_exit(exit_of(results.complete.len() == count), results.print(session, job, wait))
}

/// A collected run as the list of jobs would show it.
fn collected_run(result: JobResult) -> JobListStub {
    let job_summary = Some(JobSummary { condition: Some(result.condition), ..Default::default() });
    JobListStub { id: result.job_id, status: JobStatus::Dead, submit_time: result.submit_time, job_summary, ..Default::default() }
}

fn exit_of(is_success: bool) -> Exit {
    if is_success { Exit::Ok } else { Exit::OfCommand(Exit::ERROR) }
}

/// The results of a batch. Each is kept when it is first seen, because the garbage collection removes runs that have ended.
#[derive(Default)]
struct Results {
    open: BTreeSet<String>,
    complete: Vec<String>,
    failed: Vec<JobListStub>,
    /// Runs that were removed before their end was seen, and of which the servers have no result.
    unknown: Vec<String>,
    refused: Vec<String>,
}

impl Results {
    async fn until_ended(&mut self, client: &Client, job: &str) -> Result<(), ClientError> {
        while !self.open.is_empty() {
            let prefix = self.open_prefix();
            let started = Instant::now();
            let mut runs = retry(|| children::list_with_prefix(client, job, &prefix)).await?;
            if runs.iter().filter(|run| self.open.contains(&run.id)).count() < self.open.len() {
                runs.extend(retry(|| client.job_results(&prefix)).await?.into_iter().map(collected_run));
            }
            self.record(runs);
            if !self.open.is_empty() {
                tokio::time::sleep(POLL_INTERVAL.max(started.elapsed() * PAUSE_PER_POLL)).await;
            }
        }
        Ok(())
    }

    /// The beginning that the ids of the open runs have in common. Ids contain the time, so it excludes most older runs.
    fn open_prefix(&self) -> String {
        let (Some(first), Some(last)) = (self.open.first(), self.open.last()) else { return String::new() };
        first.chars().zip(last.chars()).take_while(|(a, b)| a == b).map(|(a, _)| a).collect()
    }

    /// `runs` include all open runs that still exist or have a result.
    fn record(&mut self, runs: Vec<JobListStub>) {
        let mut unseen = std::mem::take(&mut self.open);
        for run in runs.into_iter().filter(|run| unseen.remove(&run.id)) {
            match children::condition(&run) {
                Some(condition) if has_succeeded(condition) => self.complete.push(run.id),
                // Instances that were stopped, such as by a drain, are still to be replaced.
                Some(condition) if condition.status == ConditionStatus::Complete && run.status != JobStatus::Dead => {
                    self.open.insert(run.id);
                }
                Some(condition) if has_ended(condition) => self.failed.push(run),
                _ => _ = self.open.insert(run.id),
            }
        }
        self.unknown.extend(unseen);
    }

    fn print(&self, session: &Session, job: &str, wait: &WaitFlags) -> anyhow::Result<()> {
        if wait.result_json {
            let mut states: BTreeMap<&str, &str> = self.complete.iter().map(|id| (id.as_str(), "complete")).collect();
            let is_stopped =
                |run: &JobListStub| children::condition(run).is_some_and(|condition| condition.status == ConditionStatus::Stopped);
            let status = |run: &JobListStub| if is_stopped(run) { "stopped" } else { "failed" };
            states.extend(self.failed.iter().map(|run| (run.id.as_str(), status(run))));
            states.extend(self.unknown.iter().map(|id| (id.as_str(), "unknown")));
            return print_json(&serde_json::json!({ "JobID": job, "Runs": states, "Refused": self.refused }));
        }
        let (complete, failed, unknown) = (self.complete.len(), self.failed.len() + self.refused.len(), self.unknown.len());
        let count = complete + failed + unknown;
        let unknown =
            if unknown == 0 { String::new() } else { format!(", {unknown} unknown (purged or collected before their end was seen)") };
        print(&format!("{complete} of {count} run{} complete, {failed} failed{unknown}", plural(count as u64)))?;
        if !self.failed.is_empty() {
            print(&children::table(&self.failed[..self.failed.len().min(MAX_LISTED)], Timestamp::now()).render(session.style))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_outlives_its_run() {
        let run = |id: &str, status: &str| -> JobListStub {
            let condition = serde_json::json!({"Status": status, "Wanted": 1, "Complete": u8::from(status == "complete")});
            serde_json::from_value(serde_json::json!({"ID": id, "JobSummary": {"Condition": condition}})).unwrap()
        };
        let mut results = Results { open: ["a", "b", "c", "d"].map(str::to_owned).into(), ..Results::default() };
        results.record(vec![run("a", "failed"), run("b", "complete"), run("c", "running"), run("d", "running"), run("other", "failed")]);
        results.record(vec![run("d", "complete")]);
        assert_eq!((results.open.len(), results.failed.len(), results.failed[0].id.as_str()), (0, 1, "a"));
        assert_eq!([results.complete.join(" "), results.unknown.join(" ")], ["b d", "c"]);
    }

    #[test]
    fn only_runs_with_ids_like_the_open_ones_are_listed() {
        let open = ["echo/dispatch-1698-ab", "echo/dispatch-1699-01", "echo/dispatch-1699-ff"].map(str::to_owned).into();
        assert_eq!(Results { open, ..Results::default() }.open_prefix(), "echo/dispatch-169");
    }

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
