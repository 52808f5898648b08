//! Splits HCL into the tokens that the layout needs. The text must be valid HCL.

use std::collections::HashMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A name or a number.
    Word,
    /// A quoted text, including templates.
    Quoted,
    /// A heredoc, from `<<` to the end marker.
    Heredoc,
    Comment,
    Open,
    Close,
    Operator,
}

#[derive(Clone, Copy, Debug)]
pub struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    /// Whether there is white space before the token.
    pub spaced: bool,
}

/// The tokens of each line. A blank line has none.
pub fn lines(text: &str) -> Vec<Vec<Token<'_>>> {
    let mut lines = vec![Vec::new()];
    for token in Lexer::new(text) {
        match (token, lines.last_mut()) {
            (Some(token), Some(line)) => line.push(token),
            _ => lines.push(Vec::new()),
        }
    }
    lines
}

/// All tokens. The text is only read as far as the caller takes them.
pub fn tokens(text: &str) -> impl Iterator<Item = Token<'_>> {
    Lexer::new(text).flatten()
}

/// Tells whether a heredoc has an end, without a search for each heredoc.
pub struct LastLines<'a>(HashMap<&'a str, usize>);

impl<'a> LastLines<'a> {
    pub fn of(text: &'a str) -> Self {
        let mut rest = text.len();
        let lines = text.split_inclusive('\n').map(|line| {
            rest -= line.len();
            (line.trim(), rest + line.len())
        });
        Self(lines.collect())
    }

    /// Whether a line in the last `length` bytes of the text is `marker`.
    pub fn has(&self, marker: &str, length: usize) -> bool {
        self.0.get(marker).is_some_and(|from_end| *from_end <= length)
    }
}

struct Lexer<'a> {
    rest: &'a str,
    /// Set once a heredoc had no end.
    last_lines: Option<LastLines<'a>>,
}

impl<'a> Lexer<'a> {
    fn new(text: &'a str) -> Self {
        Self { rest: text.strip_suffix('\n').unwrap_or(text), last_lines: None }
    }

    /// The length of the heredoc that begins here, including its end marker. `None`: it is not a heredoc.
    fn heredoc_length(&mut self) -> Option<usize> {
        let is_space = |c: char| c.is_whitespace() && c != '\n';
        let head = self.rest.strip_prefix("<<")?.trim_start_matches('-').trim_start_matches(is_space);
        let (marker, tail) = head.split_at(head.find(|c| !is_word(c)).unwrap_or(head.len()));
        let body = tail.trim_start_matches(is_space).strip_prefix('\n')?;
        if marker.is_empty() || self.last_lines.as_ref().is_some_and(|lines| !lines.has(marker, body.len())) {
            return None;
        }
        let mut at = self.rest.len() - body.len();
        for line in body.split_inclusive('\n') {
            if line.trim() == marker {
                return Some(at + line.trim_end().len());
            }
            at += line.len();
        }
        self.last_lines = Some(LastLines::of(body));
        None
    }
}

impl<'a> Iterator for Lexer<'a> {
    /// `None` is the end of a line.
    type Item = Option<Token<'a>>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut spaced = false;
        let first = loop {
            let first = self.rest.chars().next()?;
            if !first.is_whitespace() && first != '\u{feff}' {
                break first;
            }
            self.rest = &self.rest[first.len_utf8()..];
            if first == '\n' {
                return Some(None);
            }
            spaced = true;
        };
        let heredoc = if first == '<' { self.heredoc_length() } else { None };
        let (kind, length) = heredoc.map_or_else(|| token(first, self.rest), |length| (Kind::Heredoc, length));
        let (text, rest) = self.rest.split_at(length);
        self.rest = rest;
        Some(Some(Token { kind, text, spaced }))
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-')
}

/// The type and length of the token at the start of `rest`, whose first character is `first`.
fn token(first: char, rest: &str) -> (Kind, usize) {
    let line_length = || rest.find('\n').map_or(rest.len(), |end| rest[..end].trim_end().len());
    match (first, rest.as_bytes().get(1)) {
        ('#', _) | ('/', Some(b'/')) => (Kind::Comment, line_length()),
        ('/', Some(b'*')) => (Kind::Comment, rest.find("*/").map_or(rest.len(), |end| end + 2)),
        ('"', _) => (Kind::Quoted, quoted_length(rest)),
        ('{' | '[' | '(', _) => (Kind::Open, 1),
        ('}' | ']' | ')', _) => (Kind::Close, 1),
        ('0'..='9', _) => (Kind::Word, number_length(rest)),
        ('.', Some(b'.')) if rest.starts_with("...") => (Kind::Operator, 3),
        ('=' | '!' | '<' | '>', Some(b'=')) | ('&', Some(b'&')) | ('|', Some(b'|')) | ('=', Some(b'>')) | (':', Some(b':')) => {
            (Kind::Operator, 2)
        }
        _ if first.is_alphabetic() || first == '_' => (Kind::Word, rest.find(|c| !is_word(c)).unwrap_or(rest.len())),
        _ => (Kind::Operator, first.len_utf8()),
    }
}

fn number_length(rest: &str) -> usize {
    let bytes = rest.as_bytes();
    let mut length = 0;
    while let Some(byte) = bytes.get(length) {
        let is_exponent_sign = matches!(byte, b'+' | b'-') && length > 0 && matches!(bytes[length - 1], b'e' | b'E');
        let is_fraction = *byte == b'.' && bytes.get(length + 1).is_some_and(u8::is_ascii_digit);
        if !byte.is_ascii_alphanumeric() && !is_exponent_sign && !is_fraction {
            break;
        }
        length += 1;
    }
    length
}

/// The length of a quoted text. `${...}` may contain further quoted texts.
fn quoted_length(rest: &str) -> usize {
    // The expected closing characters, innermost last: a quote, or the brace of a template sequence.
    let mut open = vec!['"'];
    let mut chars = rest.char_indices().skip(1).peekable();
    while let Some((at, c)) = chars.next() {
        let in_text = open.last() == Some(&'"');
        match c {
            '\\' if in_text => {
                chars.next();
            }
            '"' if in_text => {
                open.pop();
                if open.is_empty() {
                    return at + 1;
                }
            }
            '"' => open.push('"'),
            '$' | '%' if in_text && chars.peek().is_some_and(|(_, next)| *next == c) => {
                // `$${` is literal text. `$$` without a brace is two plain characters.
                let third = rest[at + 2..].starts_with('{');
                chars.next();
                if third {
                    chars.next();
                }
            }
            '$' | '%' if in_text && chars.peek().is_some_and(|(_, next)| *next == '{') => {
                chars.next();
                open.push('}');
            }
            '{' if !in_text => open.push('}'),
            '}' if !in_text => {
                open.pop();
            }
            _ => {}
        }
    }
    rest.len()
}
