//! Sends the logs of all jobs to one sink. It follows them as a search does, so the files and the archive are its queue.
//!
//! The cursor is saved after the receiver has confirmed the lines. After a restart, the unconfirmed ones may arrive twice.
//!
//! If an OTLP receiver answers 400 or 429, each job of that request is tried alone. A job that still gets 429 waits, and the others go on.
//! Lines that get 400 are dropped if the receiver has accepted others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::live::Purpose;
use super::transport::{Receipt, Transport};
use super::{Logs, SETTLED_AFTER, sink_progress};
use pannier_logs::{Page, Query, RootJob, Sink, SinkCursor, SinkError, SinkQueue};
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;

pub(super) use super::sink_progress::{Progress, count_loss, count_removal, oldest_position, restore};

const MAX_BATCH: usize = 5000;
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(30);
const LONGEST_REQUESTED_RETRY: Duration = Duration::from_secs(600);

/// Loki refuses lines that are older than a week. They must not keep the newer ones from being sent.
const OLD_LINE: Duration = Duration::from_secs(7 * 24 * 3600 - 3600);

/// A file that stays unreadable for this many rounds is given up.
const MAX_FAILED_READS: u32 = 6;

/// After the clock was set back, a sink goes back this much further, because the first lines with the new time may be that old.
const REWIND: Duration = Duration::from_secs(10);

struct Forwarder {
    logs: Logs,
    sink: Sink,
    transport: Transport,
    /// Ahead of the saved cursor while the transport has unconfirmed lines.
    cursor: SinkCursor,
    unsaved: Unsaved,
    main: Reader,
    /// Why lines of the last batch were dropped. That stays the status until a batch is accepted.
    rejection: Option<String>,
    retries: BTreeMap<RootJob, Retry>,
    /// No deferred job is tried before this time, so that many of them do not flood a receiver that is overloaded.
    retries_from: Instant,
}

/// What has happened since the cursor was saved.
#[derive(Default)]
struct Unsaved {
    has_sent: bool,
    was_accepted: bool,
    dropped: u64,
}

/// The attempts for a deferred job.
struct Retry {
    due: Instant,
    backoff: Backoff,
    reader: Reader,
    refusal: Option<String>,
}

/// How a queue is read.
struct Reader {
    /// The most lines in a batch.
    limit: usize,
    /// How many rounds in a row could not read everything.
    failed_reads: u32,
}

impl Default for Reader {
    fn default() -> Self {
        Self { limit: MAX_BATCH, failed_reads: 0 }
    }
}

impl Default for Retry {
    fn default() -> Self {
        Self { due: Instant::now(), backoff: Backoff::new(FIRST_RETRY, LONGEST_RETRY), reader: Reader::default(), refusal: None }
    }
}

/// Runs until it is dropped.
pub(super) async fn run(logs: Logs, sink: Sink) {
    let mut written = logs.state().written.subscribe();
    let Some(progress) = sink_progress::get(logs.state(), &sink.name) else { return };
    let mut forwarder = Forwarder::new(logs, sink, progress.cursor);
    let mut backoff = Backoff::new(FIRST_RETRY, LONGEST_RETRY);
    // A round that begins after this time finds all lines that are known to exist.
    let mut settled = Instant::now() + SETTLED_AFTER;
    loop {
        let began = Instant::now();
        let has_more = match Box::pin(forwarder.round()).await {
            Ok(has_more) => has_more,
            Err(SinkError::Unconfirmed) => continue,
            Err(error) => {
                forwarder.update(|progress| {
                    progress.status.failure = Some(error.to_string());
                    progress.status.is_caught_up = false;
                });
                tokio::time::sleep(backoff.next_delay().max(requested_pause(&error))).await;
                continue;
            }
        };
        let confirmation = forwarder.transport.confirms_at();
        if confirmation.is_none() {
            backoff.reset();
            let failure = forwarder.failure();
            forwarder.update(|progress| progress.status.failure = failure);
        }
        let retry = forwarder.next_retry().map(|(due, _)| due);
        let due = confirmation.into_iter().chain(retry).min();
        forwarder.update(|progress| progress.status.is_caught_up = !has_more && due.is_none());
        if has_more {
            continue;
        }
        tokio::select! {
            _ = written.changed() => settled = Instant::now() + SETTLED_AFTER,
            () = tokio::time::sleep_until(settled), if began < settled => {}
            () = tokio::time::sleep_until(due.unwrap_or(began)), if due.is_some() => {}
        }
    }
}

impl Forwarder {
    fn new(logs: Logs, sink: Sink, cursor: SinkCursor) -> Self {
        Self {
            logs,
            sink,
            transport: Transport::default(),
            cursor,
            unsaved: Unsaved::default(),
            main: Reader::default(),
            rejection: None,
            retries: BTreeMap::new(),
            retries_from: Instant::now(),
        }
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        sink_progress::update(self.logs.state(), &self.sink.name, change);
    }

    fn saved(&self) -> Option<Progress> {
        sink_progress::get(self.logs.state(), &self.sink.name)
    }

    fn failure(&self) -> Option<String> {
        for (job, retry) in &self.retries {
            if let Some(refusal) = &retry.refusal {
                return Some(format!("the lines of {}/{} wait: {refusal}", job.namespace, job.name));
            }
        }
        self.rejection.clone()
    }

    /// The deferred job that is tried next, and when.
    fn next_retry(&self) -> Option<(Instant, RootJob)> {
        let (job, retry) = self.retries.iter().min_by_key(|(_, retry)| retry.due)?;
        Some((retry.due.max(self.retries_from), job.clone()))
    }

    /// Keeps one entry in `retries` for each deferred job.
    fn sync_retries(&mut self) {
        self.retries.retain(|job, _| self.cursor.is_deferred(job));
        for job in self.cursor.deferred_jobs() {
            self.retries.entry(job.clone()).or_default();
        }
    }

    /// Sends a batch of the main queue, and one of a deferred job. Returns whether the next round should follow at once.
    async fn round(&mut self) -> Result<bool, SinkError> {
        if self.transport.confirms_at().is_some_and(|due| due <= Instant::now()) {
            if let Err(error) = self.transport.confirm().await {
                self.roll_back();
                return Err(error);
            }
            self.commit();
            return Ok(true);
        }
        let now = Timestamp::now();
        if self.cursor.position(&SinkQueue::Main).at > now {
            self.cursor.rewind(now - REWIND);
            self.update(|progress| {
                progress.cursor.rewind(now - REWIND);
                progress.sent = None;
            });
        }
        let has_more = self.send_batch(&SinkQueue::Main, now).await?;
        self.sync_retries();
        if let Some((due, job)) = self.next_retry()
            && due <= Instant::now()
        {
            self.send_batch(&SinkQueue::Deferred(job), now).await?;
            self.sync_retries();
        }
        Ok(has_more)
    }

    fn reader(&mut self, queue: &SinkQueue) -> &mut Reader {
        match queue {
            SinkQueue::Main => &mut self.main,
            SinkQueue::Deferred(job) => &mut self.retries.entry(job.clone()).or_default().reader,
        }
    }

    async fn read(&mut self, queue: &SinkQueue) -> Result<Page, SinkError> {
        let after = Some(self.cursor.position(queue).clone());
        let limit = self.reader(queue).limit;
        let mut query = Query { namespace: self.sink.namespace.clone(), after, limit, follows: true, ..Query::default() };
        if let SinkQueue::Deferred(job) = queue {
            query.namespace.clone_from(&job.namespace);
            query.job.clone_from(&job.name);
        }
        let mut page = self.logs.search_for(Purpose::Sink, query).await.map_err(SinkError::unavailable)?;
        self.cursor.select(queue, &mut page);
        // A power cut leaves zeros in the place of the lines that it has cost. They would push the next line out of a receiver's limit.
        page.lines.retain_mut(|line| {
            line.bytes.drain(..line.bytes.iter().take_while(|byte| **byte == 0).count());
            !line.bytes.is_empty()
        });
        let reader = self.reader(queue);
        reader.failed_reads = if page.damaged > 0 { reader.failed_reads.saturating_add(1) } else { 0 };
        match reader.failed_reads {
            1..MAX_FAILED_READS => return Err(SinkError::unavailable("a file with logs cannot be read")),
            // The number of unreadable lines is not known.
            MAX_FAILED_READS => self.update(|progress| progress.status.dropped += 1),
            _ => {}
        }
        Ok(page)
    }

    /// Sends the next lines of a queue. Returns whether it has more.
    async fn send_batch(&mut self, queue: &SinkQueue, now: Timestamp) -> Result<bool, SinkError> {
        let page = self.read(queue).await?;
        if !page.lines.is_empty() {
            let receipt = match Box::pin(self.transport.send(&self.sink, &page)).await {
                Ok(receipt) => {
                    self.unsaved.was_accepted = true;
                    receipt
                }
                Err(error) if self.is_final(&error, &page, now) => {
                    Receipt { rejected: page.lines.len() as u64, reason: Some(error.to_string()) }
                }
                Err(error) => return self.prepare_retry(queue, error, &page).map(|()| true),
            };
            self.unsaved.has_sent = true;
            self.unsaved.dropped += receipt.rejected;
            self.rejection = receipt.reason;
            if let SinkQueue::Deferred(job) = queue
                && let Some(retry) = self.retries.get_mut(job)
            {
                retry.backoff.reset();
                retry.refusal = None;
            }
        }
        let reader = self.reader(queue);
        reader.limit = MAX_BATCH.min(reader.limit + reader.limit.div_ceil(8));
        let Some(next) = page.next else { return Ok(false) };
        let has_more = next.at + SETTLED_AFTER < now;
        self.cursor.advance(queue, next);
        self.commit();
        Ok(has_more)
    }

    /// Whether the lines of a batch are dropped after this error.
    fn is_final(&self, error: &SinkError, page: &Page, now: Timestamp) -> bool {
        match error {
            SinkError::TooLarge(_) => page.lines.len() == 1,
            SinkError::Rejected(_) => {
                // Some receivers answer a wrong path with 400.
                let is_proven = self.saved().is_some_and(|saved| saved.proven.as_ref() == Some(&self.sink.target));
                let is_old = page.lines.first().is_some_and(|line| now.since(line.key.at) > OLD_LINE);
                jobs_of(page).len() <= 1 && (is_proven || is_old)
            }
            SinkError::Unavailable { .. } | SinkError::OverLimit { .. } | SinkError::TooSlow | SinkError::Unconfirmed => false,
        }
    }

    /// Arranges for a batch to be sent again. Returns the error if all jobs have to wait.
    fn prepare_retry(&mut self, queue: &SinkQueue, error: SinkError, page: &Page) -> Result<(), SinkError> {
        self.roll_back();
        match error {
            SinkError::TooLarge(_) => {
                self.reader(queue).limit = page.lines.len() / 2;
                Ok(())
            }
            // The link may be too slow for a batch of this size.
            SinkError::TooSlow => {
                self.reader(queue).limit = page.lines.len().div_ceil(2);
                Err(error)
            }
            SinkError::Unavailable { .. } | SinkError::Unconfirmed => Err(error),
            SinkError::Rejected(_) | SinkError::OverLimit { .. } => {
                self.defer(jobs_of(page), &error);
                Ok(())
            }
        }
    }

    /// Lets each job of a refused batch try alone, because the answer does not say which one is meant.
    fn defer(&mut self, jobs: BTreeSet<RootJob>, error: &SinkError) {
        let now = Instant::now();
        let pause = if jobs.len() == 1 { requested_pause(error) } else { Duration::ZERO };
        for job in jobs {
            self.cursor.defer(&job);
            let retry = self.retries.entry(job).or_default();
            retry.due = now + retry.backoff.next_delay().max(pause);
            retry.refusal = Some(error.to_string());
        }
        self.retries_from = now + FIRST_RETRY;
        self.commit();
    }

    /// Records what was sent as done, unless its confirmation is still to come.
    fn commit(&mut self) {
        if self.transport.confirms_at().is_some() {
            self.update(|progress| progress.sent = Some(self.cursor.clone()));
            return;
        }
        let unsaved = std::mem::take(&mut self.unsaved);
        self.update(|progress| {
            progress.confirm(&self.cursor);
            progress.status.dropped += unsaved.dropped;
            if unsaved.was_accepted {
                progress.proven = Some(self.sink.target.clone());
            }
        });
        if unsaved.has_sent {
            sink_progress::save(self.logs.state(), &self.sink.name);
        }
    }

    /// Returns to the last confirmed line.
    fn roll_back(&mut self) {
        self.unsaved = Unsaved::default();
        self.update(Progress::roll_back);
        if let Some(saved) = self.saved() {
            self.cursor = saved.cursor;
        }
    }
}

fn requested_pause(error: &SinkError) -> Duration {
    error.retry_after().unwrap_or_default().min(LONGEST_REQUESTED_RETRY)
}

fn jobs_of(page: &Page) -> BTreeSet<RootJob> {
    page.instances.iter().map(RootJob::of).collect()
}
