//! Reads and writes YAML. The output has block style and sorted keys, so that a file changes only where the data changes. The input may use
//! YAML 1.1's words for true and false, because Go programs accept them.

mod read;
mod scalar;

pub(crate) use read::read;

use std::cmp::Ordering;

use super::{float, quote};
use crate::value::Value;
use scalar::{Plain, literal_header, plainness};

/// Returns the text without a final newline.
pub(crate) fn write(value: &Value) -> Result<String, String> {
    let mut out = String::new();
    node(&mut out, value, 0)?;
    Ok(out.trim_end_matches('\n').to_owned())
}

fn start_line(out: &mut String, indent: usize) {
    if !out.ends_with('\n') {
        out.push('\n');
    }
    (0..indent).for_each(|_| out.push(' '));
}

/// Writes a value, starting on the current line. `indent` is the indentation of a collection's further lines.
fn node(out: &mut String, value: &Value, indent: usize) -> Result<(), String> {
    match value {
        Value::List(list) if list.items.is_empty() => out.push_str("[]"),
        Value::List(list) => {
            for (index, item) in list.items.iter().enumerate() {
                if index > 0 {
                    start_line(out, indent);
                }
                out.push_str("- ");
                node(out, item, indent + 2)?;
            }
        }
        Value::Map(map) if map.entries.is_empty() => out.push_str("{}"),
        Value::Map(map) => {
            let mut entries: Vec<(&str, &Value)> = map.entries.iter().map(|(key, value)| (&**key, value)).collect();
            entries.sort_by(|a, b| natural_order(a.0, b.0));
            mapping(out, entries.into_iter(), indent)?;
        }
        Value::Record(record) if record.kind.printed.is_none() => {
            let names: Vec<String> = record.kind.fields.iter().map(|name| name.to_lowercase()).collect();
            mapping(out, names.iter().map(String::as_str).zip(&record.fields), indent)?;
        }
        Value::Nil => out.push_str("null"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Int(value) => out.push_str(&value.to_string()),
        Value::Float(value) => out.push_str(&match *value {
            value if value.is_nan() => ".nan".to_owned(),
            f64::INFINITY => ".inf".to_owned(),
            f64::NEG_INFINITY => "-.inf".to_owned(),
            value => float::shortest(value),
        }),
        Value::Bytes(_) => return Err("a string is not UTF-8: use base64Encode".to_owned()),
        value => {
            let mut bytes = Vec::new();
            super::write(&mut bytes, value);
            string(out, &String::from_utf8_lossy(&bytes), Some(indent));
        }
    }
    Ok(())
}

fn mapping<'a>(out: &mut String, entries: impl Iterator<Item = (&'a str, &'a Value)>, indent: usize) -> Result<(), String> {
    for (index, (key, value)) in entries.enumerate() {
        if index > 0 {
            start_line(out, indent);
        }
        string(out, key, None);
        out.push(':');
        match value {
            // A list starts at the indentation of its key; a map is indented.
            Value::List(list) if !list.items.is_empty() => {
                start_line(out, indent);
                node(out, value, indent)?;
            }
            Value::Map(map) if !map.entries.is_empty() => {
                start_line(out, indent + 2);
                node(out, value, indent + 2)?;
            }
            Value::Record(record) if record.kind.printed.is_none() => {
                start_line(out, indent + 2);
                node(out, value, indent + 2)?;
            }
            _ => {
                out.push(' ');
                node(out, value, indent + 2)?;
            }
        }
    }
    Ok(())
}

/// `indent` is the indentation for a block with the string's lines; `None` if a block is not allowed here.
fn string(out: &mut String, text: &str, indent: Option<usize>) {
    match (plainness(text), indent) {
        (Plain::Yes, _) => out.push_str(text),
        (Plain::Quoted, _) => {
            out.push('\'');
            out.push_str(&text.replace('\'', "''"));
            out.push('\'');
        }
        (Plain::Lines, Some(indent)) => {
            let indent = indent.max(2);
            out.push_str(&literal_header(text));
            for line in text.split_inclusive('\n') {
                if !out.ends_with('\n') {
                    out.push('\n');
                }
                if line != "\n" {
                    start_line(out, indent);
                }
                out.push_str(line);
            }
        }
        _ => out.push_str(&quote(text.as_bytes(), '"', false)),
    }
}

/// Sorts `k2` before `k10`, and symbols before letters.
fn natural_order(left: &str, right: &str) -> Ordering {
    let (mut a, mut b) = (left, right);
    loop {
        let (Some(x), Some(y)) = (a.chars().next(), b.chars().next()) else { return a.len().cmp(&b.len()) };
        let digits = |text: &str| text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (in_a, in_b) = (digits(a), digits(b));
        if in_a > 0 && in_b > 0 {
            let (number_a, number_b) = (a[..in_a].trim_start_matches('0'), b[..in_b].trim_start_matches('0'));
            let order = number_a.len().cmp(&number_b.len()).then(number_a.cmp(number_b)).then(in_a.cmp(&in_b));
            if order != Ordering::Equal {
                return order;
            }
            (a, b) = (&a[in_a..], &b[in_b..]);
            continue;
        }
        if x != y {
            return x.is_alphabetic().cmp(&y.is_alphabetic()).then(x.cmp(&y));
        }
        (a, b) = (&a[x.len_utf8()..], &b[y.len_utf8()..]);
    }
}
