//! Writes TOML: first the plain values, then a section for each map.

use super::float;
use crate::value::{Entries, Value};

/// Returns the text without a final newline.
pub(crate) fn write(value: &Value) -> Result<String, String> {
    let Value::Map(map) = value else { return Err(format!("TOML needs a map at the top, not {}", value.kind())) };
    let mut out = String::new();
    table(&mut out, &mut Vec::new(), &map.entries)?;
    Ok(out.trim().to_owned())
}

/// `path` has the encoded keys of the enclosing maps.
fn table(out: &mut String, path: &mut Vec<String>, entries: &Entries) -> Result<(), String> {
    let indent = "  ".repeat(path.len());
    let is_value = |value: &Value| !matches!(value, Value::Nil | Value::Map(_)) && tables(value).is_none();
    for (name, value) in entries.iter().filter(|(_, value)| is_value(value)) {
        out.push_str(&format!("{indent}{} = {}\n", key(name), inline(value)?));
    }
    for (name, value) in entries {
        let (maps, brackets) = match (value, tables(value)) {
            (Value::Map(map), _) => (vec![&map.entries], ("[", "]")),
            (_, Some(maps)) => (maps, ("[[", "]]")),
            _ => continue,
        };
        path.push(key(name));
        for map in maps {
            if path.len() == 1 {
                out.push('\n');
            }
            out.push_str(&format!("{}{}{}{}\n", "  ".repeat(path.len() - 1), brackets.0, path.join("."), brackets.1));
            table(out, path, map)?;
        }
        path.pop();
    }
    Ok(())
}

/// A list that contains only maps is written with a section for each of them.
fn tables(value: &Value) -> Option<Vec<&Entries>> {
    let Value::List(list) = value else { return None };
    let maps = list.items.iter().map(|item| match item {
        Value::Map(map) => Some(&map.entries),
        _ => None,
    });
    maps.collect::<Option<Vec<_>>>().filter(|maps| !maps.is_empty())
}

fn key(name: &str) -> String {
    let is_bare = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    if is_bare { name.to_owned() } else { string(name) }
}

fn inline(value: &Value) -> Result<String, String> {
    Ok(match value {
        Value::Nil => return Err("TOML has no null in lists".to_owned()),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Float(value) if value.is_nan() => "nan".to_owned(),
        Value::Float(value) if value.is_infinite() => if *value > 0.0 { "inf" } else { "-inf" }.to_owned(),
        Value::Float(value) if value.abs() >= 1e40 => float::exponent(*value, None),
        Value::Float(value) => {
            let text = float::fixed(*value, None);
            if text.contains('.') { text } else { text + ".0" }
        }
        Value::List(list) => format!("[{}]", list.items.iter().map(inline).collect::<Result<Vec<_>, _>>()?.join(", ")),
        Value::Map(map) => {
            let pairs = map.entries.iter().map(|(name, value)| Ok(format!("{} = {}", key(name), inline(value)?)));
            format!("{{{}}}", pairs.collect::<Result<Vec<_>, String>>()?.join(", "))
        }
        Value::Record(record) => {
            let pairs = record.kind.fields.iter().zip(&record.fields).filter(|(_, value)| !matches!(value, Value::Nil));
            let pairs = pairs.map(|(name, value)| Ok(format!("{} = {}", key(name), inline(value)?)));
            format!("{{{}}}", pairs.collect::<Result<Vec<_>, String>>()?.join(", "))
        }
        value => string(value.as_str().ok_or("a string is not UTF-8: use base64Encode")?),
    })
}

fn string(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            c if c.is_control() => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}
