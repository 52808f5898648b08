//! Waits for the end of a batch, and shows its counts meanwhile.

use std::time::Duration;

use anyhow::bail;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::console::note;
use super::render;
use crate::style::printable;
use crate::terminal::Stream;
use crate::wait::retry;
use pannier_client::{Client, ClientError, RunFilter};
use pannier_wire::types::run::Batch;

/// The server answers after this time, or as soon as the batch has ended.
const QUERY_WAIT: Duration = Duration::from_secs(1);

/// How long the servers may take for the copies of the last results.
const COPY_WAIT: Duration = Duration::from_secs(60);

/// The shortest times between two lines of progress.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Says how to go on if it is dropped. Ctrl-C, a timeout and an error all leave a batch running.
pub struct Reminder(Option<String>);

impl Reminder {
    pub fn new(namespace: &str, id: &str) -> Self {
        Self(Some(continuation(namespace, id)))
    }

    pub fn dismiss(mut self) {
        self.0 = None;
    }
}

impl Drop for Reminder {
    fn drop(&mut self) {
        if let Some(text) = &self.0 {
            note(text);
        }
    }
}

/// Says how to go on with a batch that the command leaves running.
pub fn continuation(namespace: &str, id: &str) -> String {
    let wait = render::command("status -wait", namespace, id);
    let cancel = render::command("cancel", namespace, id);
    format!("The runs that were dispatched continue.\n  To wait:   {wait}\n  To cancel: {cancel}")
}

/// Returns the batch after its end.
///
/// # Errors
/// When the agent cannot be asked, or the deadline passes.
pub async fn until_ended(client: &Client, mut batch: Batch, deadline: Option<Instant>, shows_progress: bool) -> anyhow::Result<Batch> {
    let following = Box::pin(follow(client, &mut batch, shows_progress));
    let in_time = match deadline {
        None => Ok(following.await),
        Some(deadline) => timeout_at(deadline, following).await,
    };
    let Ok(followed) = in_time else {
        bail!("{} of {} runs have not ended in time; they continue", batch.counts.queued + batch.counts.running, batch.total);
    };
    followed?;
    // The servers answer when they have copied the last results, or know that these are lost.
    let copy_wait = deadline.map_or(COPY_WAIT, |deadline| COPY_WAIT.min(deadline.saturating_duration_since(Instant::now())));
    let settled = client.batch(&batch.id, copy_wait).await.ok().filter(|settled| settled.status.has_ended());
    Ok(settled.unwrap_or(batch))
}

async fn follow(client: &Client, batch: &mut Batch, shows_progress: bool) -> Result<(), ClientError> {
    let id = batch.id.clone();
    let interval = if Stream::Error.is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL };
    let mut last_line = String::new();
    let mut next_line = Instant::now();
    let mut next_query = Instant::now();
    let mut has_reported_unplaceable = false;
    while !batch.status.has_ended() {
        if batch.unplaceable && !has_reported_unplaceable {
            has_reported_unplaceable = true;
            note(&Box::pin(unplaceable_warning(client, batch)).await);
        }
        let line = render::counts(batch);
        if shows_progress && line != last_line && Instant::now() >= next_line {
            note(&line);
            last_line = line;
            next_line = Instant::now() + interval;
        }
        // An agent that is stopping answers at once.
        sleep_until(next_query).await;
        next_query = Instant::now() + QUERY_WAIT;
        *batch = retry(|| client.batch(&id, QUERY_WAIT)).await?;
    }
    Ok(())
}

/// The warning has the reason of one such run, if that can be read.
async fn unplaceable_warning(client: &Client, batch: &Batch) -> String {
    let queued = client.runs(RunFilter { job: "", batch: &batch.id, status: "queued" }, "").await.unwrap_or_default();
    let example = queued.runs.iter().find(|run| run.unplaceable);
    let reason = example.map(|run| format!("\n{}: {}", run.id, printable(&run.message))).unwrap_or_default();
    format!("Warning: {}{reason}", render::unplaceable(batch))
}
