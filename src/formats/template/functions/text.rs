//! Functions for strings. The text is the last argument, so that it can be piped in.

use regex::Regex;

use super::arguments::{count, list, text};
use super::{Arity, Function, Outcome};
use crate::limits;
use crate::value::{Entries, MapKind, Value, too_large};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("indent", Arity::exactly(2), |arguments| Ok(indent(text(arguments, 1)?, count(arguments, 0)?)?.into())),
    Function::pure("join", Arity::exactly(2), joined),
    Function::stateful("regexMatch", Arity::exactly(2), |run, arguments| {
        let source = text(arguments, 1)?;
        Ok(run.regex(text(arguments, 0)?, source)?.is_match(source).into())
    }),
    Function::stateful("regexReplaceAll", Arity::exactly(3), |run, arguments| {
        let source = text(arguments, 2)?;
        Ok(regex_replace(&run.regex(text(arguments, 0)?, source)?, source, text(arguments, 1)?)?.into())
    }),
    Function::pure("replaceAll", Arity::exactly(3), |arguments| {
        Ok(replace(text(arguments, 2)?, text(arguments, 0)?, text(arguments, 1)?)?.into())
    }),
    Function::pure("split", Arity::exactly(2), |arguments| Value::texts(split(text(arguments, 1)?, text(arguments, 0)?))),
    Function::pure("splitToMap", Arity::exactly(3), split_to_map),
    Function::pure("toLower", Arity::exactly(1), |arguments| Ok(text(arguments, 0)?.to_lowercase().into())),
    Function::pure("toTitle", Arity::exactly(1), |arguments| Ok(title(text(arguments, 0)?).into())),
    Function::pure("toUpper", Arity::exactly(1), |arguments| Ok(upper(text(arguments, 0)?).into())),
    Function::pure("trim", Arity::exactly(2), |arguments| Ok(Value::text(trim(text(arguments, 1)?, text(arguments, 0)?)))),
    Function::pure("trimPrefix", Arity::exactly(2), |arguments| Ok(Value::text(trim_prefix(text(arguments, 1)?, text(arguments, 0)?)))),
    Function::pure("trimSpace", Arity::exactly(1), |arguments| Ok(Value::text(text(arguments, 0)?.trim()))),
    Function::pure("trimSuffix", Arity::exactly(2), |arguments| Ok(Value::text(trim_suffix(text(arguments, 1)?, text(arguments, 0)?)))),
];

/// The replacement may contain `$1`, `${1}`, `$name` and `$$`. As in Go, `$1x` is the group `1x`.
pub(super) fn regex_replace(regex: &Regex, source: &str, replacement: &str) -> Result<String, String> {
    let mut replaced = String::with_capacity(source.len());
    let mut copied = 0;
    for captures in regex.captures_iter(source) {
        let Some(found) = captures.get(0) else { continue };
        replaced.push_str(&source[copied..found.start()]);
        captures.expand(replacement, &mut replaced);
        copied = found.end();
        if replaced.len() > limits::SIZE {
            return Err(too_large());
        }
    }
    replaced.push_str(&source[copied..]);
    Ok(replaced)
}

pub(super) fn replace(source: &str, from: &str, to: &str) -> Result<String, String> {
    let found = source.matches(from).count();
    if found.saturating_mul(to.len()) > limits::SIZE {
        return Err(too_large());
    }
    Ok(source.replace(from, to))
}

/// Indents all lines, including the first one. Empty lines stay empty.
pub(super) fn indent(source: &str, width: usize) -> Result<String, String> {
    let lines = source.matches('\n').count() + 1;
    if lines.saturating_mul(width) > limits::SIZE {
        return Err(too_large());
    }
    let blanks = " ".repeat(width);
    let mut indented = String::with_capacity(source.len() + lines * width);
    for line in source.split_inclusive('\n') {
        if line != "\n" {
            indented.push_str(&blanks);
        }
        indented.push_str(line);
    }
    Ok(indented)
}

/// Blanks around the whole text are removed first. An empty text has no parts.
pub(super) fn split<'a>(source: &'a str, separator: &'a str) -> Vec<&'a str> {
    let source = source.trim();
    if source.is_empty() { Vec::new() } else { split_exactly(source, separator) }
}

/// As in Go, an empty separator splits the text into characters.
pub(super) fn split_exactly<'a>(source: &'a str, separator: &'a str) -> Vec<&'a str> {
    if separator.is_empty() {
        return source.split_inclusive(|_: char| true).collect();
    }
    source.split(separator).collect()
}

fn joined(arguments: &[Value]) -> Outcome {
    let separator = text(arguments, 0)?;
    let items = list(arguments, 1)?;
    let mut parts = Vec::with_capacity(items.len());
    for item in items {
        parts.push(item.as_str().ok_or_else(|| format!("the list must hold strings, and holds {}: use sprig_join", item.kind()))?);
    }
    join(&parts, separator).map(Value::from)
}

pub(super) fn join<T: AsRef<str>>(parts: &[T], separator: &str) -> Result<String, String> {
    if parts.len().saturating_mul(separator.len()) > limits::SIZE {
        return Err(too_large());
    }
    let mut joined = String::new();
    for (index, part) in parts.iter().enumerate() {
        if index > 0 {
            joined.push_str(separator);
        }
        joined.push_str(part.as_ref());
    }
    Ok(joined)
}

fn split_to_map(arguments: &[Value]) -> Outcome {
    let between_items = text(arguments, 0)?;
    let inside_item = text(arguments, 1)?;
    let items = split(text(arguments, 2)?, between_items);
    let pairs = items.into_iter().filter_map(|item| item.split_once(inside_item));
    let entries: Entries = pairs.map(|(key, value)| (key.into(), Value::text(value))).collect();
    Value::map_of(MapKind::Texts, entries)
}

pub(super) fn trim<'a>(source: &'a str, characters: &str) -> &'a str {
    source.trim_matches(|c| characters.contains(c))
}

pub(super) fn trim_prefix<'a>(source: &'a str, prefix: &str) -> &'a str {
    source.strip_prefix(prefix).unwrap_or(source)
}

pub(super) fn trim_suffix<'a>(source: &'a str, suffix: &str) -> &'a str {
    source.strip_suffix(suffix).unwrap_or(source)
}

/// Converts each letter separately, like Go: `ß` stays.
pub(super) fn upper(source: &str) -> String {
    source.chars().map(upper_letter).collect()
}

pub(super) fn upper_letter(c: char) -> char {
    let mut upper = c.to_uppercase();
    match (upper.next(), upper.next()) {
        (Some(upper), None) => upper,
        _ => c,
    }
}

/// Converts the first letter of each word to upper case. `a.b` and `o'neil` are one word each.
fn title(source: &str) -> String {
    let mut titled = String::with_capacity(source.len());
    // Whether the current word already has a letter, and the previous character.
    let (mut had_letter, mut last) = (false, ' ');
    for c in source.chars() {
        let joins = |c: char| matches!(c, '.' | ':' | '\'' | '\u{2019}' | '\u{b7}');
        match c {
            c if c.is_alphabetic() => {
                titled.push(if had_letter { c } else { upper_letter(c) });
                had_letter = true;
            }
            c => {
                let goes_on = c.is_numeric() || c == '_' || (joins(c) && last.is_alphabetic());
                had_letter &= goes_on && !joins(last);
                titled.push(c);
            }
        }
        last = c;
    }
    titled
}
