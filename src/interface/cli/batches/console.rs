//! Keeps the messages of a command apart from the output of runs, which need not end with a line break.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::output;
use crate::terminal::Stream;

/// Whether the output of a run has left an unfinished line where the messages appear.
static IS_LINE_OPEN: AtomicBool = AtomicBool::new(false);

/// Prints the two streams of a run as they are.
///
/// # Errors
/// When one of them cannot be written.
pub fn print_output(stdout: &[u8], stderr: &[u8]) -> io::Result<()> {
    if !stdout.is_empty() {
        output::print_bytes(stdout)?;
        if Stream::Output.is_terminal() {
            IS_LINE_OPEN.store(!stdout.ends_with(b"\n"), Ordering::Relaxed);
        }
    }
    if !stderr.is_empty() {
        io::stderr().write_all(stderr)?;
        IS_LINE_OPEN.store(!stderr.ends_with(b"\n"), Ordering::Relaxed);
    }
    Ok(())
}

/// Prints a message to standard error, on a line of its own.
pub fn note(text: &str) {
    if IS_LINE_OPEN.swap(false, Ordering::Relaxed) {
        output::note("");
    }
    output::note(text);
}
