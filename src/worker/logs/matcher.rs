//! Finds the lines of a chunk that match a query.

use std::ops::Range;

use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;

use crate::{Chunk, Query};

/// The time of a search is proportional to the text times the size of the compiled pattern. These limits bound the second factor.
const MAX_PATTERN: usize = 1000;
const MAX_COMPILED: usize = 2 << 20;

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
        self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(line)) && (self.fields.is_empty() || self.has_fields(line))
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

    /// Searches the whole chunk at once, which is much faster than a search in each line.
    pub(crate) fn find(&self, chunk: &Chunk) -> Vec<Range<usize>> {
        let is_match = |line: &Range<usize>| self.matches(&chunk.data[line.clone()]);
        let Some(pattern) = &self.pattern else { return chunk.lines_from(0).filter(is_match).collect() };
        let (mut lines, mut position) = (Vec::new(), 0);
        while let Some(found) = pattern.find_at(&chunk.data, position).filter(|found| found.start() < chunk.data.len()) {
            // A match may span lines, each of which may have one of its own.
            for line in chunk.lines_from(chunk.line_at(position, found.start()).start) {
                position = line.end;
                lines.extend(Some(line).filter(is_match));
                if position >= found.end() {
                    break;
                }
            }
        }
        lines
    }
}
