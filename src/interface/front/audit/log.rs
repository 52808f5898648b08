//! Writes records to rotated files.
//!
//! A request only puts its record into a queue, so a slow or full disk delays no request. A task empties the queue as soon as it has
//! something; an idle agent has no thread and no timer for it.
//!
//! A crash can therefore lose the last records.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::log_file::{self, LogFile, LogWriter};
use pannier_util::metrics::{Counter, Registry};
use pannier_util::sync::lock;
use pannier_wire::types::audit::{AuditRecord, AuditResult};

/// The records that may wait for the disk, for each stream. More are lost.
const MAX_QUEUED: usize = 8192;

/// Callers choose the names in a record.
const MAX_CHARACTERS: usize = 256;

/// The operation of the record that stands for lost ones.
const LOST: &str = "records were lost";

/// Each has its own files, so that a flood of one kind cannot push the others out. Nodes send the names to servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stream {
    Changes,
    Reads,
    Denied,
}

impl Stream {
    pub const ALL: [Self; 3] = [Self::Changes, Self::Reads, Self::Denied];

    /// `settings` are those of the changes. The other files are beside theirs.
    fn settings(self, settings: &LogFile) -> LogFile {
        let suffix = match self {
            Self::Changes => return settings.clone(),
            Self::Reads => "-reads",
            Self::Denied => "-denied",
        };
        let mut name = settings.path.file_stem().unwrap_or_default().to_owned();
        name.push(suffix);
        if let Some(extension) = settings.path.extension() {
            name.push(".");
            name.push(extension);
        }
        LogFile { path: settings.path.with_file_name(name), ..settings.clone() }
    }
}

pub struct AuditLog {
    queue: Mutex<Queue>,
    has_records: Notify,
    outputs: Mutex<[Output; 3]>,
    lost: Arc<Counter>,
}

#[derive(Default)]
struct Queue {
    records: [Vec<(Timestamp, AuditRecord)>; 3],
    /// The number of records that did not fit.
    dropped: [u64; 3],
    last_time: Timestamp,
}

/// The files of one stream.
struct Output {
    settings: LogFile,
    /// `None` before the first record, and after an error.
    writer: Option<LogWriter>,
    /// The number of lost records that the file does not mention yet.
    unreported: u64,
}

impl AuditLog {
    /// `settings.path` is the file of the changes. Files are created with their first record.
    pub fn new(settings: &LogFile, metrics: &Registry) -> Arc<Self> {
        let outputs = Stream::ALL.map(|stream| Output { settings: stream.settings(settings), writer: None, unreported: 0 });
        let lost = metrics.counter("nomad.audit.lost_total", &[]);
        Arc::new(Self { queue: Mutex::default(), has_records: Notify::new(), outputs: Mutex::new(outputs), lost })
    }

    /// Writes the records. It never ends, and writes the last ones when it is cancelled.
    pub async fn run(self: Arc<Self>) {
        struct FlushOnDrop(Arc<AuditLog>);

        impl Drop for FlushOnDrop {
            fn drop(&mut self) {
                self.0.flush();
            }
        }

        let guard = FlushOnDrop(self);
        loop {
            guard.0.has_records.notified().await;
            let log = Arc::clone(&guard.0);
            if let Err(error) = blocking::run(move || log.flush()).await {
                tracing::error!(%error, "records of the audit log may be lost");
            }
        }
    }

    /// Gives the record its time.
    pub(super) fn add(&self, stream: Stream, record: AuditRecord) {
        let mut queue = lock(&self.queue);
        // The time is the position of a record when the log is read in pages, so no two are equal.
        let now = Timestamp::now();
        let is_taken = now <= queue.last_time && queue.last_time.since(now).as_millis() == 0;
        let time = if is_taken { Timestamp(queue.last_time.0 + 1) } else { now };
        queue.last_time = time;
        if queue.records[stream as usize].len() < MAX_QUEUED {
            queue.records[stream as usize].push((time, shortened(record)));
        } else {
            queue.dropped[stream as usize] += 1;
        }
        drop(queue);
        self.has_records.notify_one();
    }

    /// The number of records that were lost since the agent started.
    pub(super) fn lost(&self) -> u64 {
        self.lost.value()
    }

    /// The files of a stream with all records so far, the newest file first. Blocks.
    pub(super) fn open_files(&self, stream: Stream) -> io::Result<Vec<File>> {
        self.flush();
        // The lock prevents a rotation.
        let outputs = lock(&self.outputs);
        let is_missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
        match log_file::files(&outputs[stream as usize].settings.path) {
            Ok(paths) => paths.iter().map(File::open).filter(|file| !file.as_ref().is_err_and(is_missing)).collect(),
            Err(error) if is_missing(&error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Blocks.
    fn flush(&self) {
        let mut outputs = lock(&self.outputs);
        let (records, dropped) = {
            let mut queue = lock(&self.queue);
            (std::mem::take(&mut queue.records), std::mem::take(&mut queue.dropped))
        };
        for ((output, records), dropped) in outputs.iter_mut().zip(records).zip(dropped) {
            for (time, record) in records {
                if let Err(error) = output.write(time, record) {
                    output.writer = None;
                    self.lose(output, 1, &error.to_string());
                }
            }
            if dropped > 0 {
                self.lose(output, dropped, "the disk is too slow");
            }
        }
    }

    fn lose(&self, output: &mut Output, count: u64, reason: &str) {
        if output.unreported == 0 {
            tracing::warn!(path = %output.settings.path.display(), reason, "the audit log loses records; requests are still served");
        }
        output.unreported += count;
        self.lost.add(count);
    }
}

impl Output {
    fn write(&mut self, time: Timestamp, record: AuditRecord) -> io::Result<()> {
        if self.unreported > 0 {
            let details = [("count".to_owned(), self.unreported.to_string())].into();
            let (agent, operation) = (record.agent.clone(), LOST.to_owned());
            self.append(
                Timestamp(time.0 - 1),
                AuditRecord { agent, operation, details, result: AuditResult::Failed, ..Default::default() },
            )?;
            self.unreported = 0;
        }
        self.append(time, record)
    }

    fn append(&mut self, time: Timestamp, record: AuditRecord) -> io::Result<()> {
        let mut line = serde_json::to_vec(&AuditRecord { time: time.rfc3339(), ..record })?;
        line.push(b'\n');
        let writer = match self.writer.take() {
            Some(writer) => writer,
            None => open(&self.settings)?,
        };
        self.writer.insert(writer).append(&line)
    }
}

fn open(settings: &LogFile) -> io::Result<LogWriter> {
    if let Some(directory) = settings.path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    let mut writer = LogWriter::open(settings)?;
    if ends_within_a_line(&settings.path)? {
        writer.append(b"\n")?;
    }
    Ok(writer)
}

/// A power failure can leave a part of a line.
fn ends_within_a_line(path: &Path) -> io::Result<bool> {
    let Some(last) = fs::metadata(path)?.len().checked_sub(1) else { return Ok(false) };
    let mut byte = [0];
    File::open(path)?.read_exact_at(&mut byte, last)?;
    Ok(byte != *b"\n")
}

/// Limits the length of every text, and replaces the characters that could control a terminal or reorder a line.
pub(super) fn shortened(mut record: AuditRecord) -> AuditRecord {
    let AuditRecord { node, via, caller, source, operation, namespace, object, job, details, missing_capability, .. } = &mut record;
    let texts = [node, via, &mut caller.name, source, operation, namespace, object, job, missing_capability];
    for text in texts.into_iter().chain(details.values_mut()) {
        let is_unsafe = |character: char| character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if text.len() > MAX_CHARACTERS || text.contains(is_unsafe) {
            let is_cut = text.chars().nth(MAX_CHARACTERS).is_some();
            let safe = text.chars().take(MAX_CHARACTERS).map(|character| if is_unsafe(character) { '\u{fffd}' } else { character });
            *text = safe.chain(is_cut.then_some('…')).collect();
        }
    }
    record
}
