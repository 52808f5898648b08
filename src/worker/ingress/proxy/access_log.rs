//! The access log: a line of JSON for each request or tunnel. A thread writes it, so that a slow disk delays no request.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use serde::Serialize;

use pannier_util::clock::Timestamp;

const QUEUE: usize = 8_192;

#[derive(Default, Serialize)]
pub struct Entry {
    /// When the request ended.
    time: String,
    pub client: Option<IpAddr>,
    pub method: Option<String>,
    pub host: Option<String>,
    /// Without the query, which may hold secrets.
    pub path: Option<String>,
    /// `None`: the client left before the response.
    pub status: Option<u16>,
    pub bytes: u64,
    pub duration_ms: f64,
    pub route: Option<String>,
    pub instance: Option<String>,
    /// How many lines are missing before this one, because the disk was too slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    lines_lost: Option<u64>,
}

/// Dropping it waits until the lines are written.
pub struct AccessLog {
    writer: Option<(SyncSender<Box<Entry>>, JoinHandle<()>)>,
    lost: AtomicU64,
}

impl AccessLog {
    pub fn start(file: File) -> io::Result<Self> {
        let (sender, entries) = sync_channel(QUEUE);
        let thread = std::thread::Builder::new().name("access-log".to_owned()).spawn(move || write_all(&entries, file))?;
        Ok(Self { writer: Some((sender, thread)), lost: AtomicU64::new(0) })
    }

    pub fn write(&self, mut entry: Box<Entry>) {
        entry.time = Timestamp::now().rfc3339();
        entry.lines_lost = Some(self.lost.swap(0, Relaxed)).filter(|count| *count > 0);
        if let Some(Err(TrySendError::Full(entry))) = self.writer.as_ref().map(|(sender, _)| sender.try_send(entry)) {
            self.lost.fetch_add(entry.lines_lost.unwrap_or(0) + 1, Relaxed);
        }
    }
}

impl Drop for AccessLog {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.writer.take() {
            drop(sender);
            let _ = thread.join();
        }
    }
}

/// Each write has whole lines, because a draining process appends to the same file.
fn write_all(entries: &Receiver<Box<Entry>>, mut file: File) {
    while let Ok(first) = entries.recv() {
        let mut lines = Vec::new();
        for entry in std::iter::once(first).chain(entries.try_iter().take(256)) {
            let _ = serde_json::to_writer(&mut lines, &entry);
            lines.push(b'\n');
        }
        // A full disk must not stop requests.
        let _ = file.write_all(&lines);
    }
}
