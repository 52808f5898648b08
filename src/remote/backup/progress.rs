//! How far an operation is, and the request to end it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::error::{BackupError, Result};

/// Clones share their numbers. Each pass of a backup counts from 0.
#[derive(Debug, Clone, Default)]
pub struct Progress(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    files: AtomicU64,
    bytes: AtomicU64,
    total_bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Progress {
    pub fn files(&self) -> u64 {
        self.0.files.load(Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    /// 0 while it is not known.
    pub fn total_bytes(&self) -> u64 {
        self.0.total_bytes.load(Relaxed)
    }

    /// The operation returns [`BackupError::Cancelled`] after its current request to the target.
    pub fn cancel(&self) {
        self.0.is_cancelled.store(true, Relaxed);
    }

    pub(crate) fn start(&self, total_bytes: u64) {
        self.0.files.store(0, Relaxed);
        self.0.bytes.store(0, Relaxed);
        self.0.total_bytes.store(total_bytes, Relaxed);
    }

    pub(crate) fn add(&self, files: u64, bytes: u64) {
        self.0.files.fetch_add(files, Relaxed);
        self.0.bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.0.is_cancelled.load(Relaxed) { Err(BackupError::Cancelled) } else { Ok(()) }
    }
}
