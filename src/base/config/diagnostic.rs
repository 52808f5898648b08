//! The problems of a file as data, and their output in a terminal.

use std::fmt::Write as _;
use std::ops::Range;

use serde::Serialize;

/// Of a line with more bytes, a problem shows only the surroundings of its column.
const MAX_LINE_LENGTH: usize = 1_000;
/// The bytes on each side of the column that are then shown.
const CONTEXT: usize = 50;

/// The severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Error,
    Warning,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

/// A position in a source text. Lines and columns count from 1, columns in characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Position {
    pub line: usize,
    pub column: usize,
    /// The line, without its line break. Of a very long one, only the part around the column.
    pub source_line: String,
    /// The number of characters of the line before `source_line`.
    #[serde(skip)]
    pub skipped: usize,
    /// The number of characters to mark; at least 1.
    pub length: usize,
}

/// A problem in a file. It contains all data for its output, so the source is not needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Diagnostic {
    pub severity: Severity,
    /// A short identifier of the type of problem, such as `unknown-attribute`. It is stable, so that programs can use it.
    pub code: &'static str,
    pub message: String,
    pub file: String,
    pub position: Option<Position>,
    pub help: Option<String>,
}

impl Diagnostic {
    /// A problem without a position in a text.
    pub fn without_position(severity: Severity, code: &'static str, file: &str, message: impl Into<String>) -> Self {
        Self { severity, code, message: message.into(), file: file.to_owned(), position: None, help: None }
    }

    #[must_use]
    pub fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Formats the problem: `file:line:column: error: message`, the source line, a caret below it, and the help.
    pub fn render(&self, colour: bool) -> String {
        let paint = |code: &str, text: &str| if colour { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() };
        let place = match &self.position {
            Some(position) => format!("{}:{}:{}: ", self.file, position.line, position.column),
            None if self.file.is_empty() => String::new(),
            None => format!("{}: ", self.file),
        };
        let severity_colour = if self.severity == Severity::Error { "1;31" } else { "1;33" };
        let mut text = String::new();
        let _ = writeln!(text, "{}{}: {}", paint("1", &place), paint(severity_colour, self.severity.name()), paint("1", &self.message));
        if let Some(position) = &self.position {
            let gutter = position.line.to_string();
            let blank = " ".repeat(gutter.len());
            // Tabs are kept, so that the caret is below the right character whatever the terminal's tab width.
            let indent: String = position
                .source_line
                .chars()
                .take(position.column - 1 - position.skipped)
                .map(|c| if c == '\t' { '\t' } else { ' ' })
                .collect();
            let _ = writeln!(text, " {} {} {}", paint("34", &gutter), paint("34", "|"), position.source_line);
            let _ = writeln!(text, " {blank} {} {indent}{}", paint("34", "|"), paint(severity_colour, &"^".repeat(position.length)));
        }
        if let Some(help) = &self.help {
            let _ = writeln!(text, "  {}: {help}", paint("36", "help"));
        }
        text
    }
}

/// The problems of a file. Only the first hundred are created, since more would not help.
#[derive(Debug, Default)]
pub struct Report {
    list: Vec<Diagnostic>,
    is_closed: bool,
}

impl Report {
    pub const MAX_PROBLEMS: usize = 100;

    pub fn add(&mut self, make: impl FnOnce() -> Diagnostic) {
        if !self.is_full() {
            self.list.push(make());
        }
    }

    /// Ignores all further problems. They would only follow from the last one.
    pub fn close(&mut self) {
        self.is_closed = true;
    }

    pub fn is_full(&self) -> bool {
        self.is_closed || self.list.len() >= Self::MAX_PROBLEMS
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub fn append(&mut self, other: Self) {
        let capacity = Self::MAX_PROBLEMS.saturating_sub(self.list.len());
        self.list.extend(other.list.into_iter().take(capacity));
        self.is_closed |= other.is_closed;
    }

    /// The problems in the order of the source.
    pub fn into_list(mut self) -> Vec<Diagnostic> {
        self.list.sort_by_key(|diagnostic| diagnostic.position.as_ref().map(|position| (position.line, position.column)));
        self.list
    }
}

/// A source text with its name. Converts byte ranges to positions.
#[derive(Clone, Debug)]
pub struct Source<'a> {
    pub name: &'a str,
    pub text: &'a str,
    /// Set if `text` was generated from another text. Positions then refer to that one.
    pub origin: Option<&'a Origin>,
}

/// Maps a generated text to its original.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub text: String,
    /// Ranges of the generated text with the corresponding ranges of `text`. Nested ranges can be in any order.
    pub parts: Vec<(Range<usize>, Range<usize>)>,
}

impl Origin {
    /// The original of the smallest range that contains the start of `span`. The beginning of the text if there is none.
    fn of(&self, span: &Range<usize>) -> Range<usize> {
        let around = self.parts.iter().filter(|(made, _)| made.start <= span.start && span.start < made.end.max(made.start + 1));
        around.min_by_key(|(made, _)| made.len()).map_or(0..1, |(_, origin)| origin.clone())
    }
}

impl<'a> Source<'a> {
    pub fn new(name: &'a str, text: &'a str) -> Self {
        Self { name, text, origin: None }
    }

    pub fn diagnostic(&self, severity: Severity, code: &'static str, span: Option<Range<usize>>, message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            severity,
            code,
            message: message.into(),
            file: self.name.to_owned(),
            position: span.map(|span| self.position(&span)),
            help: None,
        }
    }

    /// # Errors
    /// The text has more than `limit` bytes. The position is that of the first byte too many.
    pub fn check_length(&self, limit: usize) -> Result<(), Vec<Diagnostic>> {
        if self.text.len() <= limit {
            return Ok(());
        }
        let message = format!("the file has {} bytes, more than the {limit} allowed", self.text.len());
        let help = "keep large data in other files, such as artifacts that tasks download";
        Err(vec![self.diagnostic(Severity::Error, "too-big", Some(limit..limit + 1), message).with_help(help)])
    }

    /// The position of a byte range. Only its first line is marked.
    pub fn position(&self, span: &Range<usize>) -> Position {
        if let Some(origin) = self.origin {
            return Source::new(self.name, &origin.text).position(&origin.of(span));
        }
        let start = floor_boundary(self.text, span.start);
        let end = floor_boundary(self.text, span.end.max(start));
        let line_start = self.text[..start].rfind('\n').map_or(0, |at| at + 1);
        let line_end = self.text[start..].find('\n').map_or(self.text.len(), |at| start + at);
        let shown = if line_end - line_start > MAX_LINE_LENGTH {
            floor_boundary(self.text, start.saturating_sub(CONTEXT)).max(line_start)
                ..floor_boundary(self.text, start + CONTEXT).min(line_end)
        } else {
            line_start..line_end
        };
        let marked = self.text[start..end.min(shown.end).max(start)].trim_end().chars().count();
        Position {
            line: self.text[..line_start].bytes().filter(|byte| *byte == b'\n').count() + 1,
            column: self.text[line_start..start].chars().count() + 1,
            skipped: self.text[line_start..shown.start].chars().count(),
            source_line: self.text[shown].trim_end_matches('\r').to_owned(),
            length: marked.max(1),
        }
    }
}

/// The last character boundary at or before `at`.
fn floor_boundary(text: &str, at: usize) -> usize {
    let mut at = at.min(text.len());
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_at_characters_not_bytes() {
        let source = Source::new("a.hcl", "first\n\tköy = 1\r\nlast");
        let span = source.text.find('1').map(|at| at..at + 1);
        let diagnostic = source.diagnostic(Severity::Error, "test", span, "wrong").with_help("do better");
        assert_eq!(diagnostic.render(false), "a.hcl:2:8: error: wrong\n 2 | \tköy = 1\n   | \t      ^\n  help: do better\n");
    }

    #[test]
    fn a_very_long_line_is_shown_around_the_column() {
        let text = format!("{}x{}", "ö".repeat(5_000), "-".repeat(5_000));
        let shown = Source::new("a", &text).diagnostic(Severity::Error, "test", Some(10_000..10_001), "wrong").render(false);
        assert_eq!(shown, format!("a:1:5001: error: wrong\n 1 | {}x{}\n   | {}^\n", "ö".repeat(25), "-".repeat(49), " ".repeat(25)));
    }

    #[test]
    fn a_span_beyond_the_text_or_inside_a_character_is_still_a_position() {
        let source = Source::new("a", "ö");
        assert_eq!(source.position(&(1..99)).column, 1);
        assert_eq!(source.position(&(50..99)).line, 1);
    }
}
