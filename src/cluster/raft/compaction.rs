//! Decides when to write a snapshot and how much of the log to purge.
//!
//! openraft's own policy counts entries only. Disk space and restart time also depend on bytes, so that policy is off. This task takes a
//! snapshot when either number is large. It purges the log up to the older of the two snapshots that are kept.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::errors::Fatal;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::Core;
use super::config::SnapshotThresholds;
use super::log_store::LogStore;
use super::snapshots::SnapshotDirectory;
use super::types::TypeConfig;

/// A snapshot of up to this many bytes is written quickly; its size does not raise the thresholds.
const SMALL_SNAPSHOT: u64 = 64 << 20;

/// Bytes of a snapshot that are read in the time that applying one small log entry takes.
const BYTES_READ_PER_ENTRY: u64 = 1024;

/// A snapshot that failed is tried again after this time. One that takes longer is not interrupted.
const RETRY: Duration = Duration::from_secs(60);

/// Entries and bytes applied since the newest snapshot was started.
pub(super) struct SnapshotPressure {
    entries: AtomicU64,
    bytes: AtomicU64,
    /// Size of the newest snapshot.
    written: AtomicU64,
    thresholds: SnapshotThresholds,
    due: Notify,
}

impl SnapshotPressure {
    pub(super) fn new(thresholds: SnapshotThresholds) -> Self {
        Self { entries: AtomicU64::new(0), bytes: AtomicU64::new(0), written: AtomicU64::new(0), thresholds, due: Notify::new() }
    }

    /// Counts one applied entry with a request of `bytes`.
    pub(super) fn record(&self, bytes: usize) {
        self.entries.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Wakes the compaction task if a snapshot is due.
    pub(super) fn announce(&self) {
        if self.is_due() {
            self.due.notify_one();
        }
    }

    /// Sets both counters to 0 and returns their previous values (entries, bytes).
    pub(super) fn reset(&self) -> (u64, u64) {
        (self.entries.swap(0, Ordering::Relaxed), self.bytes.swap(0, Ordering::Relaxed))
    }

    /// Adds back what [`Self::reset`] returned, because the snapshot was not written.
    pub(super) fn restore(&self, (entries, bytes): (u64, u64)) {
        self.entries.fetch_add(entries, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records the size of the newest snapshot.
    pub(super) fn wrote(&self, bytes: u64) {
        self.written.store(bytes, Ordering::Relaxed);
    }

    /// The thresholds grow with the size of the newest snapshot: a large state is written again after as many bytes of requests as the
    /// snapshot has, or after as many entries as take about as long to apply as the snapshot takes to read.
    fn is_due(&self) -> bool {
        let written = self.written.load(Ordering::Relaxed).saturating_sub(SMALL_SNAPSHOT);
        self.entries.load(Ordering::Relaxed) >= self.thresholds.entries.max(written / BYTES_READ_PER_ENTRY)
            || self.bytes.load(Ordering::Relaxed) >= self.thresholds.bytes.max(written)
    }
}

/// Also drops old entries from memory. Runs until consensus stops.
pub(super) async fn run(core: Core, log: LogStore, pressure: Arc<SnapshotPressure>, snapshots: Arc<SnapshotDirectory>) {
    let outcome = tokio::select! {
        biased;
        outcome = compact(&core, &pressure, &snapshots) => outcome,
        () = log.expire_entries() => Ok(()),
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "compaction ends with consensus");
    }
}

async fn compact(core: &Core, pressure: &SnapshotPressure, snapshots: &SnapshotDirectory) -> Result<(), Fatal<TypeConfig>> {
    let mut progress = core.watch_snapshot_progress();
    let mut purged = None;
    // When to stop waiting for the snapshot that was requested. A newer snapshot clears it.
    let mut writing: Option<Instant> = None;
    loop {
        let limit = snapshots.purge_limit();
        if let Some(index) = limit.filter(|_| limit > purged) {
            core.trigger().purge_log(index).await?;
            purged = limit;
        }
        if pressure.is_due() && writing.is_none() {
            core.trigger().snapshot().await?;
            writing = Some(Instant::now() + RETRY);
        }
        tokio::select! {
            changed = progress.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                writing = None;
            }
            () = sleep_until(writing.unwrap_or_else(Instant::now)), if writing.is_some() => writing = None,
            () = pressure.due.notified() => {}
        }
    }
}
