//! Reads YAML. The values of aliases are shared, and every collection is measured, so that a small text cannot create a huge value.

use crate::limits;
use crate::value::{Entries, Value};
use pannier_config::yaml::{self, FromYaml, Position, Problem, Scalar};

type Read<T> = Result<T, String>;

/// Returns the first document of `text`.
pub(crate) fn read(text: &str) -> Read<Value> {
    let document = yaml::first_document(text).map_err(|error| match error.problem {
        // The parser's message is left out, because the text may be a secret.
        Problem::Syntax(_) => format!("not YAML: line {}, column {}", error.position.line, error.position.column),
        problem @ Problem::RecursiveAlias => format!("not YAML: {problem}"),
        other => other.to_string(),
    })?;
    Ok(document.unwrap_or(Value::Nil))
}

impl FromYaml for Value {
    const MAX_DEPTH: usize = limits::VALUE_DEPTH;

    fn scalar(written: &Scalar<'_>, _: Position) -> Read<Self> {
        Ok(scalar(written))
    }

    fn sequence(items: Vec<Self>, _: Position) -> Read<Self> {
        Value::list(items)
    }

    /// Of repeated keys the last one counts. `<<` adds the pairs of other mappings, unless the key is also defined here.
    fn mapping(pairs: Vec<(Self, Self)>, merged: Vec<Self>, _: Position) -> Read<Self> {
        let mut entries = Entries::new();
        for (key, value) in pairs {
            let mut name = Vec::new();
            super::super::write(&mut name, &key);
            entries.insert(String::from_utf8_lossy(&name).into(), value);
        }
        let sources = merged.iter().flat_map(|value| match value {
            Value::List(list) => &list.items[..],
            single => std::slice::from_ref(single),
        });
        for source in sources {
            let Value::Map(source) = source else { return Err("`<<` takes a mapping, or a list of them".to_owned()) };
            for (name, value) in &source.entries {
                entries.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        Value::map(entries)
    }
}

fn scalar(&Scalar { text, is_plain, tag }: &Scalar<'_>) -> Value {
    if !is_plain || tag == Some("str") {
        return Value::text(text);
    }
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Nil,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Value::Bool(true),
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Value::Bool(false),
        ".inf" | "+.inf" => Value::Float(f64::INFINITY),
        "-.inf" => Value::Float(f64::NEG_INFINITY),
        ".nan" => Value::Float(f64::NAN),
        _ => number(text).unwrap_or_else(|| Value::text(text)),
    }
}

fn number(text: &str) -> Option<Value> {
    let plain = text.replace('_', "");
    let (sign, digits) = match plain.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let radix = match digits.get(..2) {
        Some("0x") => 16,
        Some("0o") => 8,
        Some("0b") => 2,
        _ => 10,
    };
    if radix != 10 {
        return i64::from_str_radix(&digits[2..], radix)
            .ok()
            .filter(|_| !digits[2..].starts_with(['+', '-']))
            .map(|value| Value::Int(sign * value));
    }
    // Rust's parser also accepts words such as `inf`.
    if !digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return None;
    }
    if digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|byte| (b'0'..b'8').contains(&byte)) {
        return i64::from_str_radix(digits, 8).ok().map(|value| Value::Int(sign * value));
    }
    plain.parse().map(Value::Int).or_else(|_| plain.parse().map(Value::Float)).ok()
}
