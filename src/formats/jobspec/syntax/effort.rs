//! Limits the work of the parser. When the parser fails inside of an operand (`1 + 2 + {...`), it reads that operand again to check whether
//! the expression ends before it. So each enclosing bracket in such a position doubles the work. Texts that could take too long are
//! rejected before they are parsed.

use super::place;
use crate::MAX_SOURCE;
use crate::format::lexer::{self, Kind, Token};
use pannier_config::diagnostic::{Diagnostic, Severity, Source};

/// The maximum number of bytes that the parser may read, including repeated reads. This takes less than a second. The longest allowed
/// jobspec without nested operands needs an eighth of it.
pub const MAX_BYTES: usize = 8 * MAX_SOURCE;

/// The parser's own limits, for the levels of nesting and for the operators in one expression.
const MAX_DEPTH: usize = 64;
const MAX_OPERATORS: usize = 128;

/// A limit that a text exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    #[error("blocks, brackets and operators are nested more than {MAX_DEPTH} levels deep here")]
    Depth,
    #[error("the expression has more than {MAX_OPERATORS} operators")]
    Operators,
    #[error("operators and brackets are nested too deeply here")]
    NestedOperands,
    #[error("the text is too long from here on")]
    Length,
}

impl Limit {
    /// The limit that an error of the parser is about.
    pub fn of_parser(message: &str) -> Option<Self> {
        let limits = [("nested levels", Self::Depth), ("chained binary operators", Self::Operators)];
        limits.into_iter().find_map(|(words, limit)| message.contains(words).then_some(limit))
    }

    pub fn diagnostic(self, source: &Source<'_>, offset: usize) -> Diagnostic {
        let (code, help) = match self {
            Self::Length => ("too-big", "keep large data in other files"),
            _ => ("too-deep", "name its parts in `locals`"),
        };
        source.diagnostic(Severity::Error, code, Some(offset..offset + 1), self.to_string()).with_help(help)
    }
}

/// The maximum number of bytes that the parser reads for a text.
///
/// # Errors
/// The first limit that the text exceeds, with the position. The rest of the text is not read.
pub fn of(text: &str) -> Result<usize, (Limit, usize)> {
    let mut effort = Effort::default();
    let mut before: Option<Token<'_>> = None;
    for token in lexer::tokens(text) {
        let start = place(text, token.text);
        match token.kind {
            // The parser allows one more bracket if it is empty.
            Kind::Open if effort.open.len() > MAX_DEPTH => return Err((Limit::Depth, start)),
            Kind::Open => effort.open(is_read_again(before.as_ref(), token.text)),
            Kind::Close => effort.close(),
            Kind::Quoted | Kind::Heredoc => effort.template(token.text),
            _ => {}
        }
        effort.bytes = effort.bytes.saturating_add(token.text.len().saturating_mul(effort.weight()));
        if effort.bytes > MAX_BYTES {
            // Without repeated reads, each byte counts three times at most.
            let is_long = start + token.text.len() > MAX_BYTES / 3;
            return Err((if is_long { Limit::Length } else { Limit::NestedOperands }, start));
        }
        before = Some(token);
    }
    Ok(effort.bytes)
}

/// Whether the bracket begins an operand or the index of an operand.
fn is_read_again(before: Option<&Token<'_>>, bracket: &str) -> bool {
    before.is_some_and(|before| match before.kind {
        Kind::Operator => !matches!(before.text, "=" | ":" | "," | "=>"),
        Kind::Word | Kind::Close | Kind::Quoted | Kind::Heredoc => bracket == "[",
        Kind::Open | Kind::Comment => false,
    })
}

#[derive(Default)]
struct Effort {
    /// For each open bracket, whether its content may be read twice.
    open: Vec<bool>,
    doublings: u32,
    bytes: usize,
}

impl Effort {
    fn open(&mut self, is_read_again: bool) {
        self.open.push(is_read_again);
        self.doublings += u32::from(is_read_again);
    }

    fn close(&mut self) {
        self.doublings -= u32::from(self.open.pop().unwrap_or_default());
    }

    fn weight(&self) -> usize {
        1usize.checked_shl(self.doublings).unwrap_or(usize::MAX)
    }

    /// Counts a quoted text or heredoc. Assumes that the content of every bracket in its template sequences may be read twice.
    fn template(&mut self, text: &str) {
        let outside = self.open.len();
        let mut before = [' '; 2];
        for c in text.chars() {
            let is_in_sequence = self.open.len() > outside;
            match c {
                // `$${` and `%%{` are escapes.
                '{' if is_in_sequence || (matches!(before[1], '$' | '%') && before[0] != before[1]) => self.open(true),
                '(' | '[' if is_in_sequence => self.open(true),
                '}' | ')' | ']' if is_in_sequence => self.close(),
                _ => {}
            }
            self.bytes = self.bytes.saturating_add(self.weight().saturating_mul(c.len_utf8()));
            if self.bytes > MAX_BYTES {
                return;
            }
            before = [before[1], c];
        }
        while self.open.len() > outside {
            self.close();
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn brackets_after_an_escaped_sequence_are_text() {
        let heredoc = |line: &str| format!("a = <<EOT\n{}EOT\n", line.repeat(40));
        assert!(super::of(&heredoc("echo $${x%%(*}\n")).is_ok());
        assert!(super::of(&heredoc("echo ${x%%(*}\n")).is_err());
    }
}
