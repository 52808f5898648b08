//! Finds the lines of a chunk that match a query.

use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::{Chunk, Query};

/// The time of a search is proportional to the text times the size of the compiled pattern. These limits bound the second factor.
const MAX_PATTERN: usize = 1000;
const MAX_COMPILED: usize = 2 << 20;

/// Lines are searched in blocks of about this many bytes.
const BLOCK_SIZE: usize = 4096;

const ESCAPE: u8 = 0x1b;

static COLOUR: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\x1b\[[0-?]*[ -/]*[@-~]").expect("the pattern is valid"));

#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("the pattern is too costly: shorten it, or use fewer repetitions and ASCII classes such as [a-z]")]
    TooCostly,
    #[error("the pattern is not a regular expression; a backslash makes a character such as ( or [ plain text\n{0}")]
    Invalid(String),
}

pub struct Matcher {
    pattern: Option<Regex>,
    fields: Vec<(String, String)>,
}

impl Matcher {
    pub fn new(query: &Query) -> Result<Self, PatternError> {
        if query.pattern.len() > MAX_PATTERN {
            return Err(PatternError::TooCostly);
        }
        let mut builder = RegexBuilder::new(&query.pattern);
        builder.multi_line(true).crlf(true).case_insensitive(query.ignores_case).size_limit(MAX_COMPILED);
        let pattern = (!query.pattern.is_empty()).then(|| builder.build()).transpose().map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => PatternError::TooCostly,
            other => PatternError::Invalid(other.to_string()),
        })?;
        Ok(Self { pattern, fields: query.fields.clone() })
    }

    /// A pattern that matches exactly this text.
    pub fn escape(text: &str) -> String {
        regex::escape(text)
    }

    pub(crate) fn matches(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        self.has_pattern(line) && (self.fields.is_empty() || self.has_fields(line))
    }

    /// Users search for the text that they see, which has no control sequences.
    fn has_pattern(&self, text: &[u8]) -> bool {
        let Some(pattern) = &self.pattern else { return true };
        pattern.is_match(text) || (memchr::memchr(ESCAPE, text).is_some() && pattern.is_match(&COLOUR.replace_all(text, b"")))
    }

    fn has_fields(&self, line: &[u8]) -> bool {
        let Some(Ok(object)) = line.trim_ascii_start().starts_with(b"{").then(|| serde_json::from_slice::<Value>(line)) else {
            return false;
        };
        self.fields.iter().all(|(path, wanted)| match object.get(path).or_else(|| path.split('.').try_fold(&object, Value::get)) {
            Some(Value::String(text)) => text.eq_ignore_ascii_case(wanted),
            Some(other) => serde_json::from_str::<Value>(wanted).is_ok_and(|wanted| wanted == *other),
            None => false,
        })
    }

    /// Finds the matching lines. The result is incomplete after a cancellation.
    ///
    /// A block without a match is skipped, which is much faster than a search in each line. The extent of a match is never asked for:
    /// with a pattern such as `a([^;]*b)?`, that would read the rest of the text again for each line.
    pub(crate) fn find(&self, chunk: &Chunk, cancellation: &CancellationToken) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        let mut start = 0;
        while start < chunk.data.len() && !cancellation.is_cancelled() {
            let last_byte = chunk.data.len().min(start + BLOCK_SIZE) - 1;
            let end = chunk.line_at(start, last_byte).end;
            if self.has_pattern(&chunk.data[start..end]) {
                let lines = chunk.lines_from(start).take_while(|line| line.start < end);
                found.extend(lines.filter(|line| self.matches(&chunk.data[line.clone()])));
            }
            start = end;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matcher(pattern: &str) -> Matcher {
        Matcher::new(&Query { pattern: pattern.into(), ..Query::default() }).unwrap()
    }

    fn chunk(lines: usize) -> Chunk {
        Chunk { data: (0..lines).flat_map(|line| format!("INFO request {line} done\n").into_bytes()).collect(), ..Chunk::default() }
    }

    /// With quadratic time, the first pattern would take many minutes.
    #[test]
    fn blocks_give_the_same_lines_as_a_search_in_each_line() {
        let chunk = chunk(80_000);
        for pattern in ["request([^;]*retry)?", "777 done$", r"done\sINFO", "^$", ""] {
            let matcher = matcher(pattern);
            let expected: Vec<_> = chunk.lines_from(0).filter(|line| matcher.matches(&chunk.data[line.clone()])).collect();
            assert!(matcher.find(&chunk, &CancellationToken::default()) == expected, "{pattern}");
        }
    }

    #[test]
    fn text_is_found_across_a_colour() {
        let chunk = Chunk { data: b"ok\n\x1b[31mERROR\x1b[0m no disk\n".to_vec(), ..Chunk::default() };
        assert_eq!(matcher("^ERROR no").find(&chunk, &CancellationToken::default()).len(), 1);
    }

    #[test]
    fn a_search_ends_when_nobody_waits_for_it() {
        let cancellation = CancellationToken::new();
        assert_eq!(matcher("done").find(&chunk(3), &cancellation).len(), 3);
        cancellation.cancel();
        assert!(matcher("done").find(&chunk(3), &cancellation).is_empty());
    }
}
