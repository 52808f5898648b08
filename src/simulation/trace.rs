//! The events of a simulation, in order. The same seed must give the same trace.

use std::fmt::{Arguments, Write as _};
use std::time::Duration;

use pannier_util::random::split_mix;

/// How many of the last events are shown after a failure.
const SHOWN: usize = 60;

#[derive(Debug)]
pub struct Trace {
    digest: u64,
    text: String,
    /// Where the lines begin in `text`.
    lines: Vec<usize>,
    keeps_all: bool,
}

impl Trace {
    /// With `keeps_all`, every event can be read afterwards; else only the last ones.
    pub fn new(keeps_all: bool) -> Self {
        Self { digest: 0, text: String::new(), lines: Vec::new(), keeps_all }
    }

    pub fn note(&mut self, at: Duration, event: Arguments<'_>) {
        let start = self.text.len();
        // Writing to a string never fails.
        let _ = writeln!(self.text, "{:>8.3} {event}", at.as_secs_f64());
        self.digest = digest(self.digest, &self.text.as_bytes()[start..]);
        self.lines.push(start);
        if !self.keeps_all && self.lines.len() > 2 * SHOWN {
            let from = self.lines[SHOWN];
            self.text.drain(..from);
            self.lines = self.lines.drain(SHOWN..).map(|line| line - from).collect();
        }
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// All events that were kept.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn last(&self) -> &str {
        &self.text[self.lines.get(self.lines.len().saturating_sub(SHOWN)).copied().unwrap_or(0)..]
    }
}

/// Adds `bytes` to a digest. Not safe against intentional collisions.
pub fn digest(seed: u64, bytes: &[u8]) -> u64 {
    split_mix(seed ^ (u64::from(crc32c::crc32c(bytes)) << 32 | bytes.len() as u64))
}
