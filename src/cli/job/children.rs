//! Lists and renders the children of periodic and parameterized jobs.

use serde_json::Value;

use crate::table::{Cell, Table};
use crate::time;
use pannier_api::client::{Client, ClientError};
use pannier_api::types::job::{JobCondition, JobListStub};
use pannier_util::clock::Timestamp;
use pannier_util::cron;

fn is_set(job: &Value, field: &str) -> bool {
    job.get(field).is_some_and(|value| !value.is_null())
}

/// Whether a job only runs through its children.
pub fn is_template(job: &Value) -> bool {
    is_set(job, "Periodic") || awaits_dispatch(job)
}

fn awaits_dispatch(job: &Value) -> bool {
    is_set(job, "ParameterizedJob") && job.get("Dispatched").and_then(Value::as_bool) != Some(true)
}

/// The title of the list of children.
pub fn heading(job: &Value) -> &'static str {
    if awaits_dispatch(job) { "Dispatched Jobs" } else { "Previously Launched Jobs" }
}

/// The children, newest first.
///
/// # Errors
/// When the agent cannot be asked.
pub async fn list(client: &Client, parent: &str) -> Result<Vec<JobListStub>, ClientError> {
    let mut children = client.list_jobs(format!("{parent}/").as_str()).await?;
    children.retain(|job| job.parent_id == parent);
    children.sort_by(|a, b| (b.create_index, &b.id).cmp(&(a.create_index, &a.id)));
    Ok(children)
}

/// The number of children in each status.
pub fn summary_table(children: &[JobListStub]) -> Table {
    let count = |wanted: &[&str]| children.iter().filter(|child| wanted.contains(&status(child))).count().to_string().into();
    let mut table = Table::new(["Pending", "Running", "Complete", "Failed", "Stopped"]);
    let running = ["running", "restarting", "unhealthy"];
    table.row([
        count(&["pending", "starting", "unplaced"]),
        count(&running),
        count(&["complete"]),
        count(&["failed"]),
        count(&["stopped", "dead"]),
    ]);
    table
}

/// The children with their submit time and duration.
pub fn table(children: &[JobListStub], now: Timestamp) -> Table {
    let mut table = Table::new(["ID", "Status", "Submitted", "Duration"]);
    for child in children {
        let finished = condition(child).map_or(0, |condition| condition.finished_at);
        let end = match status(child) {
            "complete" | "failed" | "stopped" | "dead" => finished,
            _ => now.0,
        };
        let duration = if end > child.submit_time { time::elapsed(end - child.submit_time) } else { String::new() };
        table.row([(&child.id).into(), Cell::status(status(child)), time::at(child.submit_time).into(), duration.into()]);
    }
    table
}

pub fn condition(child: &JobListStub) -> Option<&JobCondition> {
    child.job_summary.as_ref()?.condition.as_ref()
}

/// The status from the child's condition. Falls back to the job status if the agent is too old to report a condition, or if the child is a
/// dispatched periodic job, which only launches other jobs.
pub fn status(child: &JobListStub) -> &str {
    let condition = condition(child).filter(|condition| condition.status != "template");
    condition.map_or(child.status.as_str(), |condition| condition.status.as_str())
}

/// The next launch time of a periodic job and the time until then. `None` if the job is not launched automatically.
pub fn next_launch(job: &Value, now: Timestamp) -> Option<String> {
    let periodic = job.get("Periodic").filter(|periodic| !periodic.is_null())?;
    let is_on = |field: &str| periodic.get(field).and_then(Value::as_bool);
    // The schedule of a parameterized job applies only to its dispatched children.
    if awaits_dispatch(job) {
        return None;
    }
    let is_stopped = job.get("Stop").and_then(Value::as_bool).unwrap_or(false);
    if is_stopped || is_on("Enabled") == Some(false) {
        return None;
    }
    let single = periodic.get("Spec").and_then(Value::as_str).filter(|spec| !spec.is_empty());
    let several = periodic.get("Specs").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let zone = periodic.get("TimeZone").and_then(Value::as_str).filter(|zone| !zone.is_empty()).unwrap_or("UTC");
    let next = cron::next_of_all(single.into_iter().chain(several), zone, now).ok()??;
    Some(format!("{} ({} from now)", time::at(next.0), time::span(next.since(now).as_secs())))
}
