//! Errors in templates, with their position.

/// A mistake in a template, found while parsing or during a run.
///
/// The message contains names of functions, fields and types, but never data: answers may be secrets, and errors are logged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct TemplateError {
    /// Counted from 1.
    pub line: usize,
    /// Counted from 1, in characters.
    pub column: usize,
    pub message: String,
}

/// An error with its byte offset in the source, before the line is determined.
#[derive(Debug)]
pub(crate) struct Fault {
    pub at: usize,
    pub message: String,
}

impl Fault {
    pub fn new(at: usize, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }

    pub fn locate(self, source: &str) -> TemplateError {
        let before = source.get(..self.at).unwrap_or(source);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        TemplateError { line: before.matches('\n').count() + 1, column: before[line_start..].chars().count() + 1, message: self.message }
    }
}
