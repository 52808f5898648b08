//! Converts arguments to the types that a function needs. Error messages count arguments from 1.

use std::sync::Arc;

use crate::format;
use crate::value::{Map, Value};

fn wrong(arguments: &[Value], index: usize, expected: &str) -> String {
    let given = arguments.get(index).map_or("nothing", Value::kind);
    format!("argument {} must be {expected}, not {given}", index + 1)
}

pub(crate) fn text(arguments: &[Value], index: usize) -> Result<&str, String> {
    arguments.get(index).and_then(Value::as_str).ok_or_else(|| wrong(arguments, index, "a string"))
}

/// A path or name to query, without the spaces around it. As in consul-template, most functions query nothing for an empty one, such as the
/// value of an environment variable that is not set.
pub(super) fn subject(arguments: &[Value], index: usize) -> Result<&str, String> {
    text(arguments, index).map(str::trim)
}

/// A string, which need not be valid UTF-8.
pub(super) fn bytes(arguments: &[Value], index: usize) -> Result<&[u8], String> {
    arguments.get(index).and_then(Value::as_bytes).ok_or_else(|| wrong(arguments, index, "a string"))
}

pub(super) fn integer(arguments: &[Value], index: usize) -> Result<i64, String> {
    match arguments.get(index) {
        Some(Value::Int(value)) => Ok(*value),
        _ => Err(wrong(arguments, index, "an integer")),
    }
}

pub(super) fn count(arguments: &[Value], index: usize) -> Result<usize, String> {
    usize::try_from(integer(arguments, index)?).map_err(|_| format!("argument {} must not be negative", index + 1))
}

pub(super) fn truth(arguments: &[Value], index: usize) -> Result<bool, String> {
    match arguments.get(index) {
        Some(Value::Bool(value)) => Ok(*value),
        _ => Err(wrong(arguments, index, "a bool")),
    }
}

pub(super) fn list(arguments: &[Value], index: usize) -> Result<&[Value], String> {
    match arguments.get(index) {
        Some(Value::List(list)) => Ok(&list.items),
        _ => Err(wrong(arguments, index, "a list")),
    }
}

pub(super) fn map(arguments: &[Value], index: usize) -> Result<&Arc<Map>, String> {
    match arguments.get(index) {
        Some(Value::Map(map)) => Ok(map),
        _ => Err(wrong(arguments, index, "a map")),
    }
}

/// The text of any value, as `print` writes it.
pub(super) fn printed(value: &Value) -> String {
    if let Some(text) = value.as_str() {
        return text.to_owned();
    }
    let mut out = Vec::new();
    format::write(&mut out, value);
    String::from_utf8(out).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}
