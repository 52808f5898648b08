//! Merges the output of several tasks into lines, sorted by time.

use super::types::files::StreamFrame;
use pannier_util::clock::Timestamp;

/// Longer lines are truncated.
const MAX_LENGTH: usize = 64 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogLine {
    /// When the line was written, in seconds. 0 if unknown.
    pub at: Timestamp,
    /// Offset of the line in its log file.
    pub offset: u64,
    /// Without the line break, and without control sequences for terminals.
    pub text: String,
}

/// Splits the frames of one stream into lines.
#[derive(Debug, Default)]
pub struct LogLines {
    begun: Vec<u8>,
    at: Timestamp,
    offset: u64,
}

impl LogLines {
    /// Returns the lines that end in this frame. Their times never decrease, even if the clock was changed, so they stay in order.
    pub fn push(&mut self, frame: &StreamFrame) -> Vec<LogLine> {
        let at = Timestamp(frame.time).max(self.at);
        let mut offset = frame.offset.saturating_sub(frame.data.len() as u64);
        if self.begun.is_empty() {
            (self.at, self.offset) = (at, offset);
        }
        let mut lines = Vec::new();
        for piece in frame.data.split_inclusive(|byte| *byte == b'\n') {
            self.begun.extend_from_slice(piece);
            offset += piece.len() as u64;
            if piece.ends_with(b"\n") || self.begun.len() >= MAX_LENGTH {
                lines.extend(self.rest());
                (self.at, self.offset) = (at, offset);
            }
        }
        lines
    }

    /// Returns an incomplete last line.
    pub fn rest(&mut self) -> Option<LogLine> {
        let bytes = std::mem::take(&mut self.begun);
        let text = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        (!bytes.is_empty()).then(|| LogLine { at: self.at, offset: self.offset, text: plain(&String::from_utf8_lossy(text)) })
    }
}

/// Removes colours and other control sequences for terminals, and control characters except for tabs.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        if character == '\u{1b}' && characters.next_if_eq(&'[').is_some() {
            // Skips the parameters and the letter after them.
            while characters.next().is_some_and(|part| !('@'..='~').contains(&part)) {}
        } else if !character.is_control() || character == '\t' {
            plain.push(character);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_time_of_its_beginning() {
        let mut offset = 0;
        let mut frame = |time: i64, text: &str| {
            offset += text.len() as u64;
            StreamFrame { time, offset, data: text.into(), ..StreamFrame::default() }
        };
        let mut lines = LogLines::default();
        let mut seen: Vec<LogLine> =
            [frame(5, "one\ntw"), frame(9, "o\r\nthree"), frame(7, "\nfour")].iter().flat_map(|frame| lines.push(frame)).collect();
        seen.extend(lines.rest());
        let seen: Vec<_> = seen.iter().map(|line| (line.at.0, line.offset, line.text.as_str())).collect();
        assert_eq!(seen, [(5, 0, "one"), (5, 4, "two"), (9, 9, "three"), (9, 15, "four")]);
    }

    #[test]
    fn a_line_does_not_steer_the_terminal() {
        for (text, expected) in
            [("\u{1b}[1;31mred\u{1b}[0m\tx", "red\tx"), ("a\u{1b}[2Jb\u{7}", "ab"), ("\u{1b}]0;title", "]0;title"), ("\u{1b}[", "")]
        {
            assert_eq!(plain(text), expected);
        }
    }
}
