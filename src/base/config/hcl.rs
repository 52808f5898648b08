//! Parses the HCL dialect of Nomad's configuration files: names with or without quotes, optional commas between items, and only literal
//! values. Jobspecs use another dialect, with expressions and references.

use std::ops::Range;

use crate::tree::{Member, Node, Value, Wrong};

/// The maximum nesting depth of values.
const MAX_DEPTH: usize = 60;

/// Parses the text as one object. A name that occurs twice results in two members.
pub fn parse(text: &str) -> Result<Node, Wrong> {
    let mut reader = Reader { text, at: 0, depth: 0 };
    let members = reader.items(None)?;
    Ok(Node { span: 0..text.len(), value: Value::Object(members) })
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.')
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn here(&self) -> Range<usize> {
        self.at..(self.at + 1).min(self.text.len().max(1))
    }

    /// Skips white space and comments.
    fn skip(&mut self) -> Result<(), Wrong> {
        loop {
            self.at += self.rest().len() - self.rest().trim_start().len();
            let rest = self.rest();
            if rest.starts_with('#') || rest.starts_with("//") {
                self.at += rest.find('\n').unwrap_or(rest.len());
            } else if let Some(comment) = rest.strip_prefix("/*") {
                let end = comment.find("*/").ok_or_else(|| (self.at..self.at + 2, "this comment is not closed".to_owned()))?;
                self.at += end + 4;
            } else {
                return Ok(());
            }
        }
    }

    /// Parses the items of an object or of the whole file. `open`: the position of the opening brace.
    fn items(&mut self, open: Option<usize>) -> Result<Vec<Member>, Wrong> {
        let mut members = Vec::new();
        loop {
            self.skip()?;
            match (self.peek(), open) {
                (None, None) => return Ok(members),
                (None, Some(open)) => return Err((open..open + 1, "this `{` is never closed".to_owned())),
                (Some('}'), Some(_)) => {
                    self.at += 1;
                    return Ok(members);
                }
                (Some('}'), None) => return Err((self.here(), "no `{` is open that this could close".to_owned())),
                (Some(','), _) if !members.is_empty() => self.at += 1,
                _ => members.push(self.item()?),
            }
        }
    }

    /// `name = value`, `name { ... }` or `name "label" { ... }`.
    fn item(&mut self) -> Result<Member, Wrong> {
        let (key, key_span) = self.name()?;
        let mut labels = Vec::new();
        let value = loop {
            self.skip()?;
            match self.peek() {
                Some('=') if labels.is_empty() => {
                    self.at += 1;
                    self.skip()?;
                    break self.value()?;
                }
                Some('{') => break self.object()?,
                Some(c) if c == '"' || is_name(c) => {
                    // Each label becomes an object around the block.
                    self.descend()?;
                    labels.push(self.name()?);
                }
                _ => return Err((key_span, format!("`{key}` has no value: write `{key} = ...`, or `{key} {{ ... }}` for a block"))),
            }
        };
        self.depth -= labels.len();
        let labelled = |inner: Node, (key, key_span): (String, Range<usize>)| {
            let span = inner.span.clone();
            Node { span, value: Value::Object(vec![Member { key, key_span, value: inner }]) }
        };
        Ok(Member { key, key_span, value: labels.into_iter().rev().fold(value, labelled) })
    }

    fn name(&mut self) -> Result<(String, Range<usize>), Wrong> {
        let start = self.at;
        if self.peek() == Some('"') {
            return Ok((self.string()?, start..self.at));
        }
        let length = self.rest().find(|c: char| !is_name(c)).unwrap_or(self.rest().len());
        if length == 0 {
            return Err((self.here(), "a name is expected here".to_owned()));
        }
        self.at += length;
        Ok((self.text[start..self.at].to_owned(), start..self.at))
    }

    fn value(&mut self) -> Result<Node, Wrong> {
        let start = self.at;
        let value = match self.peek() {
            Some('"') => Value::Text(self.string()?),
            Some('<') if self.rest().starts_with("<<") => Value::Text(self.heredoc()?),
            Some('{') => return self.object(),
            Some('[') => self.nested(Self::list)?,
            _ => self.word()?,
        };
        Ok(Node { span: start..self.at, value })
    }

    fn descend(&mut self) -> Result<(), Wrong> {
        if self.depth == MAX_DEPTH {
            return Err((self.here(), format!("nested more than {MAX_DEPTH} levels deep")));
        }
        self.depth += 1;
        Ok(())
    }

    fn nested(&mut self, read: fn(&mut Self) -> Result<Value, Wrong>) -> Result<Value, Wrong> {
        self.descend()?;
        let value = read(self);
        self.depth -= 1;
        value
    }

    fn object(&mut self) -> Result<Node, Wrong> {
        let start = self.at;
        let value = self.nested(|reader| {
            let open = reader.at;
            reader.at += 1;
            reader.items(Some(open)).map(Value::Object)
        })?;
        Ok(Node { span: start..self.at, value })
    }

    fn list(&mut self) -> Result<Value, Wrong> {
        let open = self.at;
        self.at += 1;
        let mut items = Vec::new();
        loop {
            self.skip()?;
            match self.peek() {
                Some(']') => break,
                None => return Err((open..open + 1, "this `[` is never closed".to_owned())),
                Some(_) => items.push(self.value()?),
            }
            self.skip()?;
            match self.peek() {
                Some(',') => self.at += 1,
                Some(']') => break,
                _ => return Err((self.here(), "`,` or `]` is expected here".to_owned())),
            }
        }
        self.at += 1;
        Ok(Value::List(items))
    }

    /// `true`, `false` or a number.
    fn word(&mut self) -> Result<Value, Wrong> {
        let start = self.at;
        let length = self.rest().find(|c: char| !(is_name(c) || c == '+')).unwrap_or(self.rest().len());
        let word = &self.rest()[..length];
        if word.is_empty() {
            // Reported on the line where the value is missing.
            let before = self.text[..start].trim_end().len();
            let is_next_line = self.text[before..start].contains('\n');
            let place = if is_next_line && before > 0 { before - 1..before } else { self.here() };
            return Err((place, "a value is expected here: \"text\", 5, true, [...] or {...}".to_owned()));
        }
        if !matches!(word, "true" | "false") && number(word).is_none() {
            return Err((start..start + length, format!("`{word}` is no value: text stands in double quotes")));
        }
        self.at += length;
        Ok(Value::Word)
    }

    fn string(&mut self) -> Result<String, Wrong> {
        let start = self.at;
        let open = || (start..start + 1, "this text is not closed".to_owned());
        self.at += 1;
        let mut text = String::new();
        // Quotes within `${...}` do not end the text.
        let mut braces = 0usize;
        loop {
            let c = self.peek().ok_or_else(open)?;
            let rest = self.rest();
            match c {
                '"' if braces == 0 => break,
                '\n' if braces == 0 => return Err(open()),
                '\\' if braces == 0 => {
                    let (character, length) = escaped(rest).ok_or_else(|| {
                        let end = self.at + 1 + rest[1..].chars().next().map_or(0, char::len_utf8);
                        (self.at..end, "this means nothing in a text; write `\\\\` for a backslash".to_owned())
                    })?;
                    text.push(character);
                    self.at += length;
                    continue;
                }
                // `$${` stands for `${`, as in a jobspec, so that a text means the same in both.
                '$' | '%' if rest[1..].starts_with(c) && rest[2..].starts_with('{') => {
                    text.extend([c, '{']);
                    self.at += 3;
                    continue;
                }
                '$' if rest.starts_with("${") => {
                    braces += 1;
                    text.push_str("${");
                    self.at += 2;
                    continue;
                }
                '{' if braces > 0 => braces += 1,
                '}' if braces > 0 => braces -= 1,
                _ => {}
            }
            text.push(c);
            self.at += c.len_utf8();
        }
        self.at += 1;
        Ok(text)
    }

    fn heredoc(&mut self) -> Result<String, Wrong> {
        let start = self.at;
        let rest = &self.rest()[2..];
        let is_indented = rest.starts_with('-');
        let rest = rest.strip_prefix('-').unwrap_or(rest);
        let (marker, body) = rest.split_once('\n').unwrap_or((rest, ""));
        let marker = marker.trim();
        if marker.is_empty() || !marker.chars().all(is_name) {
            return Err((start..start + 2, "a word that ends the text follows `<<`, as in `<<EOF`".to_owned()));
        }
        let mut length = 0;
        for line in body.split_inclusive('\n') {
            if line.trim() == marker {
                self.at = self.text.len() - body.len() + length + line.trim_end().len();
                let content = &body[..length];
                let indent = &line[..line.len() - line.trim_start().len()];
                let is_deeper = content.lines().all(|line| line.trim().is_empty() || line.starts_with(indent));
                let content = content.replace("$${", "${").replace("%%{", "%{");
                if !is_indented || !is_deeper {
                    return Ok(content);
                }
                return Ok(content.split_inclusive('\n').map(|line| line.strip_prefix(indent).unwrap_or(line.trim_start())).collect());
            }
            length += line.len();
        }
        Err((start..start + 2, format!("the line `{marker}` that ends this text is missing")))
    }
}

/// Decodes an escape sequence. Returns the character and the length of the sequence.
fn escaped(rest: &str) -> Option<(char, usize)> {
    let of_digits = |digits: usize| {
        let number = u32::from_str_radix(rest.get(2..2 + digits)?, 16).ok()?;
        Some((char::from_u32(number)?, 2 + digits))
    };
    let plain = match rest[1..].chars().next()? {
        'n' => '\n',
        't' => '\t',
        'r' => '\r',
        c @ ('"' | '\\') => c,
        'x' => return of_digits(2),
        'u' => return of_digits(4),
        'U' => return of_digits(8),
        _ => return None,
    };
    Some((plain, 2))
}

/// Parses a decimal number, or a whole number in hexadecimal (`0x1f`) or octal (`0755`).
pub fn number(word: &str) -> Option<serde_json::Number> {
    if let Ok(number) = word.parse() {
        return Some(number);
    }
    let (digits, radix) = word.strip_prefix("0x").map_or((word, 8), |digits| (digits, 16));
    i64::from_str_radix(digits, radix).ok().map(Into::into)
}
