//! `alloc logs` for an allocation whose directory is gone.

use anyhow::bail;

use super::pages::Pages;
use crate::allocations::tail::From;
use crate::output::print_bytes;
use crate::resolve;
use pannier_client::Client;

/// The arguments of the command.
pub struct Wanted<'a> {
    /// The beginning of an allocation's id, or a job's id.
    pub id: &'a str,
    pub is_job: bool,
    pub group: Option<&'a str>,
    pub task: Option<&'a str>,
    pub stream: &'static str,
    pub from: From,
}

/// Prints the exact bytes. Returns `false` if no archive has such an allocation.
pub async fn print(client: &Client, wanted: &Wanted<'_>) -> anyhow::Result<bool> {
    let client = if wanted.is_job { client.clone() } else { client.in_namespace("*") };
    let subject = (if wanted.is_job { "job" } else { "allocation" }, wanted.id.to_owned());
    let parameters = vec![subject, ("group", wanted.group.unwrap_or_default().to_owned()), ("runs", "true".to_owned())];
    // An older server lacks the route. The caller's own error then says more.
    let mut runs = Pages::new(&client, parameters).fetch(&[]).await.map(|page| page.runs).unwrap_or_default();
    if wanted.is_job {
        runs.sort_by_key(|run| wanted.task.is_some_and(|task| !run.exit_codes.contains_key(task)));
    } else if runs.len() > 1 {
        resolve::pick("allocation", wanted.id, &runs.iter().map(|run| run.origin.alloc_id.clone()).collect::<Vec<_>>())?;
    }
    let Some(run) = runs.first() else { return Ok(false) };
    let (origin, tasks) = (&run.origin, run.exit_codes.keys().map(String::as_str).collect::<Vec<_>>());
    let task = match (wanted.task, &tasks[..]) {
        (Some(name), _) if !tasks.contains(&name) => {
            bail!("allocation {:?} has no task {name:?}, only {}", origin.alloc_id, tasks.join(", "))
        }
        (Some(name), _) | (None, &[name]) => name,
        (None, _) => bail!("allocation {:?} has several tasks: name one of {}", origin.alloc_id, tasks.join(", ")),
    };
    let parameters = [("job", &*origin.job_id), ("allocation", &origin.alloc_id), ("task", task), ("type", wanted.stream), ("raw", "true")];
    let mut pages = Pages::new(&client.in_namespace(&origin.namespace), parameters.map(|(name, value)| (name, value.to_owned())).to_vec());
    let (lines, bytes) = match wanted.from {
        From::Start => (None, usize::MAX),
        From::LastLines(count) => (Some(count), usize::MAX),
        // Each line has at least one byte.
        From::LastBytes(count) => (Some(count as usize), count as usize),
    };
    let print = |lines: &[pannier_wire::types::logs::JobLogLine]| {
        let data: Vec<u8> = lines.iter().flat_map(|line| &line.line.data).copied().collect();
        Ok(print_bytes(&data[data.len().saturating_sub(bytes)..])?)
    };
    pages.read(lines, false, print).await.map(|()| true)
}
