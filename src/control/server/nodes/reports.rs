//! Writes the reports of nodes to the log in batches. Reports that arrive while an entry is written go into the next one. Thousands of
//! nodes thus need only as many entries as the disk can write, and a single report never waits.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::{Server, ServerError};
use pannier_model::AllocationUpdate;

/// Limit of updates in one entry. It bounds the time for applying the entry, and keeps it well below the size limit.
const MAX_UPDATES: usize = 4_096;

/// When this many reports are queued, senders wait.
const QUEUE: usize = 20_000;

/// A node's report, and the channel that is notified when it is durable.
#[derive(Debug)]
pub(crate) struct Report {
    updates: Vec<AllocationUpdate>,
    done: oneshot::Sender<Result<(), ServerError>>,
}

pub(crate) type Queue = mpsc::Sender<Report>;

pub(crate) fn queue() -> (Queue, mpsc::Receiver<Report>) {
    mpsc::channel(QUEUE)
}

impl Server {
    /// Returns when the report is durable.
    pub(crate) async fn report(&self, updates: Vec<AllocationUpdate>) -> Result<(), ServerError> {
        let (done, response) = oneshot::channel();
        let stopped = || ServerError::Internal("the server is shutting down".to_owned());
        self.reports.send(Report { updates, done }).await.map_err(|_| stopped())?;
        response.await.map_err(|_| stopped())?
    }
}

/// Writes reports until the server ends.
pub(crate) async fn write(server: Arc<Server>, mut queue: mpsc::Receiver<Report>) {
    while let Some(first) = queue.recv().await {
        let mut updates = first.updates;
        let mut waiting = vec![first.done];
        while updates.len() < MAX_UPDATES
            && let Ok(next) = queue.try_recv()
        {
            updates.extend(next.updates);
            waiting.push(next.done);
        }
        let outcome = server.update_allocations(updates).await;
        for done in waiting {
            // The receiver may be gone; the report is written anyway.
            let _ = done.send(outcome.clone());
        }
    }
}
