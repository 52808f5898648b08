//! The thread that writes the log.
//!
//! It takes everything that is queued, writes it in one batch, and then answers the callers in order. During a write the queue fills, so
//! under load many proposals share one sync. An idle log pays one sync per entry.

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot, watch};

use super::device::{LogDevice, Operation};
use super::tail::{Tail, entry_bytes};
use super::write_times::WriteTimes;
use crate::types::TypeConfig;
use pannier_util::sync::lock;

/// When this many operations are queued, callers wait.
const QUEUE_LENGTH: usize = 1024;

/// A batch takes no further operations after this many bytes of requests.
const BATCH_BYTES: usize = 8 << 20;

/// One queued operation.
pub(super) struct Job {
    pub operation: Operation,
    /// See [`Tail::next_sequence`].
    pub sequence: u64,
    pub done: Completion,
}

/// Who is notified when an operation is written.
pub(super) enum Completion {
    Nobody,
    Flushed(IOFlushed<TypeConfig>),
    Waiting(oneshot::Sender<io::Result<()>>),
}

impl Completion {
    fn complete(self, result: Result<(), &WriteFailure>) {
        let result = result.map_err(WriteFailure::to_error);
        match self {
            Self::Nobody => {}
            Self::Flushed(callback) => callback.io_completed(result),
            // The receiver may be gone.
            Self::Waiting(sender) => drop(sender.send(result)),
        }
    }
}

/// The first write that failed. The contents of the disk are unknown after it, so nothing more is written.
#[derive(Clone, Debug)]
pub(super) struct WriteFailure {
    kind: io::ErrorKind,
    message: Arc<str>,
}

impl WriteFailure {
    pub(super) fn to_error(&self) -> io::Error {
        io::Error::new(self.kind, self.message.to_string())
    }
}

/// A device that notifies [`LogStore::close`](super::LogStore::close) when its last user has dropped it and its files are closed.
pub(super) struct OpenDevice {
    // Must be dropped before `_closed`, so it is declared first.
    device: Box<dyn LogDevice>,
    pub times: WriteTimes,
    _closed: watch::Sender<()>,
}

impl OpenDevice {
    /// The second value ends ("sender dropped") when the device is closed.
    pub(super) fn new(device: impl LogDevice) -> (Arc<Self>, watch::Receiver<()>) {
        let (sender, closed) = watch::channel(());
        (Arc::new(Self { device: Box::new(device), times: WriteTimes::default(), _closed: sender }), closed)
    }
}

impl std::ops::Deref for OpenDevice {
    type Target = dyn LogDevice;

    fn deref(&self) -> &Self::Target {
        &*self.device
    }
}

/// Starts the writer thread. When the last sender is dropped, it syncs everything and ends.
pub(super) fn start(
    device: Arc<OpenDevice>,
    tail: Arc<Mutex<Tail>>,
    failure: Arc<OnceLock<WriteFailure>>,
) -> io::Result<mpsc::Sender<Job>> {
    let (sender, jobs) = mpsc::channel(QUEUE_LENGTH);
    let writer = Writer { jobs, device, tail, failure };
    thread::Builder::new().name("raft-log".to_owned()).spawn(move || writer.run())?;
    Ok(sender)
}

/// The same as a task, for simulations. `sync_time` is the time between a write and its durability.
#[cfg(any(test, feature = "testing"))]
pub(super) fn start_simulated(
    device: Arc<OpenDevice>,
    tail: Arc<Mutex<Tail>>,
    failure: Arc<OnceLock<WriteFailure>>,
    sync_time: impl Fn() -> std::time::Duration + Send + 'static,
) -> mpsc::Sender<Job> {
    let (sender, jobs) = mpsc::channel(QUEUE_LENGTH);
    let mut writer = Writer { jobs, device, tail, failure };
    // Like the thread, the task completes the queued writes and ends with its channel.
    pannier_util::task::detach(async move {
        while let Some(first) = writer.jobs.recv().await {
            let batch = writer.drain(first);
            let durable = batch.must_be_durable();
            let mut result = writer.write(&batch.operations, false);
            if durable && result.is_ok() {
                tokio::time::sleep(sync_time()).await;
                result = writer.device.sync().map_err(|error| writer.fail(&error));
            }
            writer.complete(batch, result);
        }
    });
    sender
}

/// Operations that are written together.
#[derive(Default)]
struct Batch {
    operations: Vec<Operation>,
    completions: Vec<Completion>,
    /// Sequence number of the last operation.
    sequence: u64,
}

impl Batch {
    fn must_be_durable(&self) -> bool {
        self.operations.iter().any(Operation::must_be_durable)
    }
}

struct Writer {
    jobs: mpsc::Receiver<Job>,
    device: Arc<OpenDevice>,
    tail: Arc<Mutex<Tail>>,
    failure: Arc<OnceLock<WriteFailure>>,
}

impl Writer {
    #[expect(clippy::disallowed_methods, reason = "the writer has a thread of its own")]
    fn run(mut self) {
        while let Some(first) = self.jobs.blocking_recv() {
            let batch = self.drain(first);
            let result = self.write(&batch.operations, batch.must_be_durable());
            self.complete(batch, result);
        }
        if self.failure.get().is_none()
            && let Err(error) = self.device.sync()
        {
            tracing::error!(%error, "the log could not be synced while it was closed; everything acknowledged was synced before");
        }
    }

    /// Collects `first` and everything else that is queued.
    fn drain(&mut self, first: Job) -> Batch {
        let mut batch = Batch::default();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(job) = next {
            if let Operation::Append(entries) = &job.operation {
                bytes += entries.iter().map(entry_bytes).sum::<usize>();
            }
            batch.sequence = job.sequence;
            batch.operations.push(job.operation);
            batch.completions.push(job.done);
            next = if bytes < BATCH_BYTES { self.jobs.try_recv().ok() } else { None };
        }
        batch
    }

    fn write(&self, operations: &[Operation], durable: bool) -> Result<(), &WriteFailure> {
        if let Some(failure) = self.failure.get() {
            return Err(failure);
        }
        self.device.times.measure(|| self.device.write(operations, durable)).map_err(|error| self.fail(&error))
    }

    fn fail(&self, error: &io::Error) -> &WriteFailure {
        tracing::error!(%error, "the log cannot be written any more");
        self.failure.get_or_init(|| WriteFailure { kind: error.kind(), message: format!("cannot write the log: {error}").into() })
    }

    fn complete(&self, batch: Batch, result: Result<(), &WriteFailure>) {
        if result.is_ok() {
            lock(&self.tail).settle(batch.sequence);
        }
        for completion in batch.completions {
            completion.complete(result);
        }
    }
}
