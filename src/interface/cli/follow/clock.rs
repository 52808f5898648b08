//! The form of a line of progress on a terminal: the time since the start, what the line is about, and its text.

use std::time::Instant;

use crate::style::printable;
use crate::wrap;

#[derive(Clone, Copy)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// `subject` is padded by the caller, and may be empty.
    pub fn line(self, subject: &str, text: &str, width: Option<usize>) -> String {
        let gap = if subject.is_empty() { "" } else { "  " };
        wrap::after(&format!("{:>6.1}s  {}{gap}", self.0.elapsed().as_secs_f64(), printable(subject)), text, width)
    }
}
