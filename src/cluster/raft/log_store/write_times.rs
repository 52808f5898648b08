//! Measures how long writes of the log take.

use pannier_util::sync::lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The slowest write since the last query. A write that is still running counts with its time so far.
#[derive(Debug, Default)]
pub(super) struct WriteTimes {
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    begun: Option<Instant>,
    slowest: Duration,
}

impl WriteTimes {
    pub(super) fn measure<T>(&self, write: impl FnOnce() -> T) -> T {
        lock(&self.seen).begun = Some(Instant::now());
        let written = write();
        lock(&self.seen).note(None);
        written
    }

    pub(super) fn take_slowest(&self) -> Duration {
        let mut seen = lock(&self.seen);
        let begun = seen.begun;
        seen.note(begun);
        std::mem::take(&mut seen.slowest)
    }
}

impl Seen {
    /// Counts the running write, if there is one. `next` is the start of the write to measure from now on.
    fn note(&mut self, next: Option<Instant>) {
        let took = self.begun.map_or(Duration::ZERO, |begun| begun.elapsed());
        self.slowest = self.slowest.max(took);
        self.begun = next;
    }
}
