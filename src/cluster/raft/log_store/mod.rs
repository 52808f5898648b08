//! The durable, replicated log.
//!
//! ```text
//!  openraft --append/vote/truncate/purge--> LogStore --queue--> writer thread --one synced write--> LogDevice (RocksDB)
//!                                             |  ^                   |
//!                                           tail (memory) <--settle--+--callbacks in order--> openraft
//! ```
//!
//! All changes, including votes, go through one queue and one write-ahead log, so they have one order. After a crash, the log contains a
//! prefix of them, with every change that was reported as done. After the first failed write nothing more is written, because the state of
//! the disk is unknown until the next start.

pub(super) mod device;
#[cfg(test)]
pub(super) mod memory;
#[cfg(test)]
mod model;
mod rocks;
#[cfg(any(test, feature = "testing"))]
pub(super) mod simulated;
mod tail;
#[cfg(test)]
pub(super) mod tests;
mod torn_write;
mod write_times;
mod writer;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use self::device::{Operation, Recovered};
use self::tail::Tail;
pub(super) use self::tail::entry_bytes;
use self::writer::{Completion, Job, OpenDevice, WriteFailure};
use super::error::RaftError;
use super::types::{Entry, LogId, TypeConfig, Vote};
use pannier_util::sync::lock;
use pannier_util::{blocking, heap};

/// Memory limit for the newest entries, in bytes of their encoding. The entries are stored decoded, which takes several times as much.
const TAIL_BYTES: usize = 8 << 20;

/// An entry stays in memory for one to two times this long. By then it is normally applied and replicated.
const TAIL_TIME: Duration = Duration::from_secs(1);

/// Limit of requests in one message to a follower, in bytes. A single larger entry is still sent.
const READ_BYTES: usize = 4 << 20;

/// A handle of the log. Clones share it.
#[derive(Clone)]
pub(super) struct LogStore {
    tail: Arc<Mutex<Tail>>,
    appended: Arc<Notify>,
    failure: Arc<OnceLock<WriteFailure>>,
    open: Arc<Mutex<Option<Open>>>,
    closed: watch::Receiver<()>,
}

/// The parts that are dropped when the log is closed.
#[derive(Clone)]
struct Open {
    device: Arc<OpenDevice>,
    queue: mpsc::Sender<Job>,
}

impl LogStore {
    /// Opens the log's directory, or creates it. Blocks.
    pub(super) fn open(path: &Path) -> Result<(Self, Recovered), RaftError> {
        std::fs::create_dir_all(path).map_err(|source| RaftError::io(path, source))?;
        let (rocks, recovered) = rocks::Rocks::open(path)?;
        let store = Self::start(rocks, &recovered, TAIL_BYTES).map_err(|source| RaftError::io(path, source))?;
        Ok((store, recovered))
    }

    fn start(device: impl device::LogDevice, recovered: &Recovered, tail_bytes: usize) -> io::Result<Self> {
        let tail = Arc::new(Mutex::new(Tail::new(recovered, tail_bytes)));
        let failure = Arc::new(OnceLock::new());
        let (device, closed) = OpenDevice::new(device);
        let queue = writer::start(Arc::clone(&device), Arc::clone(&tail), Arc::clone(&failure))?;
        Ok(Self { tail, appended: Arc::default(), failure, open: Arc::new(Mutex::new(Some(Open { device, queue }))), closed })
    }

    /// Writes everything that is queued, syncs it, and returns when the files are closed. The log cannot be used afterwards.
    pub(super) async fn close(&self) {
        drop(lock(&self.open).take());
        // The channel never reports a change. It returns an error when the device is closed.
        let _ = self.closed.clone().changed().await;
    }

    /// Drops old entries from memory. Has no timer while the log is idle. Never returns.
    pub(super) async fn expire_entries(&self) {
        loop {
            self.appended.notified().await;
            let mut has_entries = true;
            while has_entries {
                let sequence = self.tail().sequence;
                tokio::time::sleep(TAIL_TIME).await;
                has_entries = self.tail().expire(sequence);
                heap::note_freed();
            }
        }
    }

    /// Whether a write has failed for lack of space.
    pub(super) fn is_out_of_space(&self) -> bool {
        self.failure
            .get()
            .is_some_and(|failure| matches!(failure.to_error().kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
    }

    /// Duration of the slowest write since the previous call, including a write that is still running.
    pub(super) fn slowest_write(&self) -> Duration {
        self.opened().map_or(Duration::ZERO, |open| open.device.times.take_slowest())
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        // After a panic the tail is still consistent: no code that may panic runs in the middle of a change.
        lock(&self.tail)
    }

    fn opened(&self) -> io::Result<Open> {
        if let Some(failure) = self.failure.get() {
            return Err(failure.to_error());
        }
        lock(&self.open).clone().ok_or_else(closed_error)
    }

    async fn submit(&self, operation: Operation, sequence: u64, done: Completion) -> io::Result<()> {
        self.opened()?.queue.send(Job { operation, sequence, done }).await.map_err(|_| closed_error())
    }

    /// Reads the entries in `range`, from memory if they are there.
    async fn read(&self, range: Range<u64>, byte_limit: usize) -> io::Result<Vec<Entry>> {
        loop {
            let (located, removals) = {
                let tail = self.tail();
                (tail.locate(range.clone()), tail.removals)
            };
            if located.cold.is_empty() {
                return Ok(located.hot);
            }
            let device = self.opened()?.device;
            let cold = located.cold.clone();
            let read = blocking::run(move || device.read(cold, byte_limit)).await?;
            if self.tail().removals != removals {
                // Entries were removed during the read. The result may have gaps or mix entries of two leaders, and openraft would stop at
                // either.
                continue;
            }
            let mut entries = read?;
            let complete = entries.last().is_some_and(|last| last.log_id.index + 1 == located.cold.end);
            if complete {
                entries.extend(located.hot);
            }
            return Ok(entries);
        }
    }
}

fn closed_error() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the log is closed")
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(&mut self, range: R) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start..end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.tail().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.read(start..end, READ_BYTES).await?;
        let mut bytes = 0;
        let fitting = entries
            .iter()
            .take_while(|entry| {
                bytes += entry_bytes(entry);
                bytes <= READ_BYTES
            })
            .count();
        // Returns at least one entry. openraft would otherwise repeat the request forever.
        entries.truncate(fitting.max(1));
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let tail = self.tail();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let sequence = self.tail().next_sequence();
        let (sender, written) = oneshot::channel();
        self.submit(Operation::Vote(*vote), sequence, Completion::Waiting(sender)).await?;
        written.await.map_err(|_| closed_error())??;
        self.tail().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(committed) = committed else { return Ok(()) };
        let sequence = {
            let mut tail = self.tail();
            tail.committed = Some(committed);
            tail.next_sequence()
        };
        self.submit(Operation::Committed(committed), sequence, Completion::Nobody).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.tail().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let sequence = {
            let mut tail = self.tail();
            let sequence = tail.next_sequence();
            tail.append(&entries, sequence)?;
            sequence
        };
        self.appended.notify_one();
        self.submit(Operation::Append(entries), sequence, Completion::Flushed(callback)).await
    }

    /// Returns when the change is durable. A snapshot that is installed next has its own file, which must not become durable before this
    /// change.
    async fn truncate_after(&mut self, keep: Option<LogId>) -> io::Result<()> {
        let (range, sequence) = {
            let mut tail = self.tail();
            (tail.truncate_after(keep), tail.next_sequence())
        };
        if range.is_empty() {
            return Ok(());
        }
        let (sender, written) = oneshot::channel();
        self.submit(Operation::Truncate { range }, sequence, Completion::Waiting(sender)).await?;
        written.await.map_err(|_| closed_error())?
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let (from, sequence) = {
            let mut tail = self.tail();
            if tail.purged >= Some(upto) {
                return Ok(());
            }
            (tail.purge(upto), tail.next_sequence())
        };
        self.submit(Operation::Purge { from, upto }, sequence, Completion::Nobody).await
    }
}
