//! Prints the last lines or bytes of a file or log, and follows it.

use std::time::Duration;

use clap::Args;

use crate::output::print_bytes;
use pannier_client::JsonStream;
use pannier_wire::types::files::StreamFrame;

const DEFAULT_LINES: usize = 10;
/// Number of bytes to request for each line. Enough for lines of usual length.
const BYTES_PER_LINE: u64 = 512;
/// Smallest number of bytes to request, because lines of structured logs can be long.
const MIN_BYTES: u64 = 64 * 1024;
/// A stream without output for this time has sent all of its earlier output.
const IDLE_TIME: Duration = Duration::from_millis(300);

/// The part of a file or log to print.
#[derive(Args)]
pub struct Window {
    /// Follow the output: keep printing new lines
    #[arg(short = 'f')]
    pub follow: bool,
    /// Begin with the last 10 lines, or with the number given by -n
    #[arg(long)]
    tail: bool,
    /// Begin this number of lines before the end
    #[arg(short = 'n', value_name = "LINES")]
    lines: Option<usize>,
    /// Begin this number of bytes before the end
    #[arg(short = 'c', value_name = "BYTES")]
    bytes: Option<u64>,
}

impl Window {
    /// The start that the flags select. `-n` and `-c` imply `-tail`.
    pub fn from(&self) -> From {
        match (self.bytes, self.lines) {
            (Some(bytes), _) => From::LastBytes(bytes),
            (None, Some(lines)) => From::LastLines(lines),
            (None, None) if self.tail => From::LastLines(DEFAULT_LINES),
            (None, None) => From::Start,
        }
    }
}

/// The start of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum From {
    Start,
    LastLines(usize),
    LastBytes(u64),
}

impl From {
    /// The distance of the start from the end of the stream. `None` means the beginning of the stream.
    pub fn bytes_from_end(self) -> Option<u64> {
        match self {
            Self::Start => None,
            Self::LastLines(lines) => Some((lines as u64).saturating_mul(BYTES_PER_LINE).max(MIN_BYTES)),
            Self::LastBytes(bytes) => Some(bytes),
        }
    }
}

/// Prints the frames until the stream ends.
///
/// # Errors
/// When the stream breaks, or the output is closed.
pub async fn print_frames(frames: &mut JsonStream<StreamFrame>, from: From) -> anyhow::Result<()> {
    if let From::LastLines(lines) = from {
        let (backlog, ended) = read_backlog(frames).await?;
        print_bytes(last_lines(&backlog, lines))?;
        if ended {
            return Ok(());
        }
    }
    while let Some(frame) = frames.next().await? {
        print_bytes(&frame.data)?;
    }
    Ok(())
}

/// The last lines of a stream that ends.
///
/// # Errors
/// When the stream breaks.
pub async fn last_text(frames: &mut JsonStream<StreamFrame>, lines: usize) -> anyhow::Result<String> {
    let (backlog, _) = read_backlog(frames).await?;
    Ok(String::from_utf8_lossy(last_lines(&backlog, lines)).into_owned())
}

/// Reads the earlier output, until the stream pauses or ends. Returns true if it has ended.
async fn read_backlog(frames: &mut JsonStream<StreamFrame>) -> anyhow::Result<(Vec<u8>, bool)> {
    let mut backlog = Vec::new();
    loop {
        // Cancelling `next` loses no data, because the stream buffers it.
        let Ok(frame) = tokio::time::timeout(IDLE_TIME, frames.next()).await else {
            if backlog.is_empty() {
                continue;
            }
            return Ok((backlog, false));
        };
        match frame? {
            None => return Ok((backlog, true)),
            Some(frame) if frame.is_heartbeat() => return Ok((backlog, false)),
            Some(frame) => backlog.extend_from_slice(&frame.data),
        }
    }
}

/// The last `count` lines. An incomplete last line counts.
fn last_lines(bytes: &[u8], count: usize) -> &[u8] {
    if count == 0 {
        return &[];
    }
    let body = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    let breaks = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    match breaks.map(|(at, _)| at).nth(count - 1) {
        Some(at) => &bytes[at + 1..],
        None => bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_from_the_end() {
        assert_eq!(last_lines(b"a\nb\nc\n", 2), b"b\nc\n");
        assert_eq!(last_lines(b"a\nb\nc", 2), b"b\nc");
        assert_eq!(last_lines(b"a\n", 5), b"a\n");
        assert_eq!(last_lines(b"a\n", 0), b"");
        assert_eq!(last_lines(b"a\n\n", 1), b"\n");
        assert_eq!(last_lines(b"", 1), b"");
    }

    #[test]
    fn a_number_means_tail() {
        let from = |tail, lines, bytes| Window { follow: false, tail, lines, bytes }.from();
        assert_eq!(from(false, None, None), From::Start);
        assert_eq!(from(true, None, None), From::LastLines(10));
        assert_eq!(from(false, Some(3), None).bytes_from_end(), Some(64 * 1024));
        assert_eq!(from(false, Some(1000), None).bytes_from_end(), Some(512_000));
        assert_eq!(from(true, Some(3), Some(7)), From::LastBytes(7));
    }
}
