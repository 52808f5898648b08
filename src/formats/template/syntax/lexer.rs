//! Splits a template into tokens. White space inside an action is a token: `.a .b` are two operands, `.a.b` is one.

use crate::error::Fault;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Token<'s> {
    Text(&'s str),
    /// The opening delimiter.
    Left,
    /// The closing delimiter.
    Right,
    Space,
    Pipe,
    Comma,
    /// `=`
    Assign,
    /// `:=`
    Declare,
    OpenParenthesis,
    CloseParenthesis,
    Dot,
    /// `.name`, without the dot.
    Field(&'s str),
    /// `$name`, with the dollar sign.
    Variable(&'s str),
    /// A function or a keyword.
    Word(&'s str),
    Number(&'s str),
    /// `'c'`, with the quotes.
    Character(&'s str),
    /// A string with its double quotes.
    Quoted(&'s str),
    /// The text between back quotes.
    Raw(&'s str),
    End,
}

pub(super) struct Lexer<'s> {
    source: &'s str,
    left: &'s str,
    right: &'s str,
    at: usize,
    inside_action: bool,
    /// Whether the last action ended with a trim marker.
    trim_start: bool,
    open_parentheses: usize,
}

const SPACES: [char; 4] = [' ', '\t', '\r', '\n'];

type Lexed<'s> = Result<(Token<'s>, usize), Fault>;

impl<'s> Lexer<'s> {
    pub fn new(source: &'s str, left: &'s str, right: &'s str) -> Self {
        Self { source, left, right, at: 0, inside_action: false, trim_start: false, open_parentheses: 0 }
    }

    /// The next token and its byte offset.
    pub fn next(&mut self) -> Lexed<'s> {
        if self.inside_action { self.action() } else { self.text() }
    }

    fn rest(&self) -> &'s str {
        &self.source[self.at..]
    }

    fn text(&mut self) -> Lexed<'s> {
        loop {
            let rest = self.rest();
            let length = rest.find(self.left).unwrap_or(rest.len());
            if length == 0 && !rest.is_empty() {
                let at = self.at;
                self.at += self.left.len();
                if is_trim_marker_after_left(self.rest()) {
                    self.at += 2;
                }
                if self.rest().starts_with("/*") {
                    self.comment(at)?;
                    continue;
                }
                if self.rest().trim_start_matches(SPACES).starts_with("/*") {
                    let message = format!("a comment begins right after the delimiter: {}/* ... */{}", self.left, self.right);
                    return Err(Fault::new(at, message));
                }
                self.inside_action = true;
                self.trim_start = false;
                return Ok((Token::Left, at));
            }
            let mut text = &rest[..length];
            let start = self.at;
            self.at += length;
            if std::mem::take(&mut self.trim_start) {
                text = text.trim_start_matches(SPACES);
            }
            if length < rest.len() && is_trim_marker_after_left(&rest[length + self.left.len()..]) {
                text = text.trim_end_matches(SPACES);
            }
            if !text.is_empty() {
                return Ok((Token::Text(text), start));
            }
            if self.at == self.source.len() {
                return Ok((Token::End, self.at));
            }
        }
    }

    /// Skips the comment at the current position. `left` is the offset of its action.
    fn comment(&mut self, left: usize) -> Result<(), Fault> {
        let length = self.rest().find("*/").ok_or_else(|| Fault::new(left, "the comment has no end: add */"))?;
        self.at += length + 2;
        let message = || format!("a comment is alone in its action: expected {} after */", self.right);
        let (length, trim) = self.closing().ok_or_else(|| Fault::new(self.at, message()))?;
        self.at += length;
        self.trim_start = trim;
        Ok(())
    }

    /// Length of the closing delimiter at the current position, and whether it trims the text after it.
    fn closing(&self) -> Option<(usize, bool)> {
        let rest = self.rest();
        if rest.starts_with(self.right) {
            return Some((self.right.len(), false));
        }
        let trimmed = rest.strip_prefix(SPACES)?.strip_prefix('-')?;
        trimmed.starts_with(self.right).then_some((2 + self.right.len(), true))
    }

    fn action(&mut self) -> Lexed<'s> {
        let at = self.at;
        if let Some((length, trim)) = self.closing() {
            if self.open_parentheses > 0 {
                return Err(Fault::new(at, "unclosed parenthesis: add )"));
            }
            self.at += length;
            self.inside_action = false;
            self.trim_start = trim;
            return Ok((Token::Right, at));
        }
        let rest = self.rest();
        let Some(first) = rest.chars().next() else {
            return Err(Fault::new(at, format!("unclosed action: expected {}", self.right)));
        };
        let (token, length) = match first {
            ' ' | '\t' | '\r' | '\n' => {
                let after = rest.trim_start_matches(SPACES);
                let mut length = rest.len() - after.len();
                // The last blank is a part of the trim marker.
                if after.strip_prefix('-').is_some_and(|after| after.starts_with(self.right)) {
                    length -= 1;
                }
                (Token::Space, length)
            }
            ':' if rest.starts_with(":=") => (Token::Declare, 2),
            ':' => return Err(Fault::new(at, "expected :=")),
            '=' => (Token::Assign, 1),
            '|' => (Token::Pipe, 1),
            ',' => (Token::Comma, 1),
            '(' => {
                self.open_parentheses += 1;
                (Token::OpenParenthesis, 1)
            }
            ')' if self.open_parentheses == 0 => return Err(Fault::new(at, "unexpected ): there is no ( before it")),
            ')' => {
                self.open_parentheses -= 1;
                (Token::CloseParenthesis, 1)
            }
            '"' => {
                let length = quoted(rest, '"').ok_or_else(|| Fault::new(at, "the string has no end on its line: add \""))?;
                (Token::Quoted(&rest[..length]), length)
            }
            '\'' => {
                let length = quoted(rest, '\'')
                    .ok_or_else(|| Fault::new(at, "the character has no end: add ', or write a string between double quotes"))?;
                (Token::Character(&rest[..length]), length)
            }
            '`' => {
                let length = rest[1..].find('`').ok_or_else(|| Fault::new(at, "the raw string has no end: add `"))?;
                (Token::Raw(&rest[1..=length]), length + 2)
            }
            '$' => {
                let length = 1 + word_length(&rest[1..]);
                self.ends_word(at + length)?;
                (Token::Variable(&rest[..length]), length)
            }
            '.' if !rest[1..].starts_with(|c: char| c.is_ascii_digit()) => {
                let length = word_length(&rest[1..]);
                self.ends_word(at + 1 + length)?;
                (if length == 0 { Token::Dot } else { Token::Field(&rest[1..=length]) }, 1 + length)
            }
            '.' | '+' | '-' | '0'..='9' => {
                let length = number_length(rest);
                if length == 0 || word_length(&rest[length..]) > 0 {
                    let length = length + word_length(&rest[length..]);
                    return Err(Fault::new(at, format!("not a number: {}", &rest[..length.max(1)])));
                }
                (Token::Number(&rest[..length]), length)
            }
            _ if is_word(first) => {
                let length = word_length(rest);
                self.ends_word(at + length)?;
                (Token::Word(&rest[..length]), length)
            }
            _ => return Err(Fault::new(at, format!("unexpected character {first:?}"))),
        };
        self.at += length;
        Ok((token, at))
    }

    fn ends_word(&self, at: usize) -> Result<(), Fault> {
        let after = &self.source[at..];
        match after.chars().next() {
            None | Some(' ' | '\t' | '\r' | '\n' | '.' | ',' | '|' | ':' | ')' | '(') => Ok(()),
            Some(_) if after.starts_with(self.right) => Ok(()),
            Some(c) => Err(Fault::new(at, format!("unexpected character {c:?}: put a blank before it"))),
        }
    }
}

fn is_trim_marker_after_left(rest: &str) -> bool {
    rest.strip_prefix('-').is_some_and(|rest| rest.starts_with(SPACES))
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

fn word_length(text: &str) -> usize {
    text.find(|c| !is_word(c)).unwrap_or(text.len())
}

/// Length of the quoted text at the start of `rest`, including the quotes. `None` if the line ends before the closing quote.
fn quoted(rest: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in rest.char_indices().skip(1) {
        match c {
            '\n' => return None,
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            _ if c == quote => return Some(at + 1),
            _ => {}
        }
    }
    None
}

fn number_length(rest: &str) -> usize {
    let bytes = rest.as_bytes();
    let mut at = usize::from(matches!(bytes.first(), Some(b'+' | b'-')));
    let prefix = rest[at..].get(..2).map(str::to_ascii_lowercase);
    let radix = match prefix.as_deref() {
        Some("0x") => 16,
        Some("0o") => 8,
        Some("0b") => 2,
        _ => 10,
    };
    at += if radix == 10 { 0 } else { 2 };
    let run = |mut at: usize, radix: u32| {
        while bytes.get(at).is_some_and(|byte| *byte == b'_' || char::from(*byte).is_digit(radix)) {
            at += 1;
        }
        at
    };
    let start = at;
    at = run(at, radix);
    if bytes.get(at) == Some(&b'.') {
        at = run(at + 1, radix);
    }
    if at == start {
        return 0;
    }
    let has_exponent = match bytes.get(at) {
        Some(b'e' | b'E') => radix == 10,
        Some(b'p' | b'P') => radix == 16,
        _ => false,
    };
    if has_exponent {
        at += 1 + usize::from(matches!(bytes.get(at + 1), Some(b'+' | b'-')));
        at = run(at, 10);
    }
    at
}
