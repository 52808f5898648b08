//! Formats values like Go's `fmt`.

pub(crate) mod float;
pub(crate) mod json;
pub(crate) mod printf;
mod quote;
pub(crate) mod toml;
pub(crate) mod yaml;

pub(crate) use quote::quote;

use crate::value::Value;

/// Writes a value as `{{value}}` does. Only `nil` differs: at the top level it is `<no value>`, here `<nil>`.
pub(crate) fn write(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Nil => out.extend_from_slice(b"<nil>"),
        Value::Bool(value) => out.extend_from_slice(if *value { b"true" } else { b"false" }),
        Value::Int(value) => out.extend_from_slice(value.to_string().as_bytes()),
        Value::Float(value) => out.extend_from_slice(float::shortest(*value).as_bytes()),
        Value::Text(text) => out.extend_from_slice(text.as_bytes()),
        Value::Bytes(bytes) => out.extend_from_slice(bytes),
        Value::Item(variable, key) => out.extend_from_slice(variable.item(key).as_bytes()),
        Value::List(list) => {
            let mut separator: &[u8] = b"[";
            for item in &list.items {
                out.extend_from_slice(separator);
                write(out, item);
                separator = b" ";
            }
            out.extend_from_slice(if list.items.is_empty() { b"[]" } else { b"]" });
        }
        Value::Map(map) => {
            out.extend_from_slice(b"map[");
            for (index, (key, value)) in map.entries.iter().enumerate() {
                if index > 0 {
                    out.push(b' ');
                }
                out.extend_from_slice(key.as_bytes());
                out.push(b':');
                write(out, value);
            }
            out.push(b']');
        }
        Value::Record(record) => {
            if let Some(field) = record.kind.printed {
                return write(out, &record.fields[field]);
            }
            let mut separator = b'{';
            for field in &record.fields {
                out.push(separator);
                write(out, field);
                separator = b' ';
            }
            out.push(b'}');
        }
    }
}

/// `print`: adds blanks only between two operands that are both not strings.
pub(crate) fn print(values: &[Value]) -> Vec<u8> {
    let mut out = Vec::new();
    let is_string = |value: &Value| value.as_bytes().is_some();
    for (index, value) in values.iter().enumerate() {
        if index > 0 && !is_string(value) && !is_string(&values[index - 1]) {
            out.push(b' ');
        }
        write(&mut out, value);
    }
    out
}

pub(crate) fn println(values: &[Value]) -> Vec<u8> {
    let mut out = Vec::new();
    for (index, value) in values.iter().enumerate() {
        if index > 0 {
            out.push(b' ');
        }
        write(&mut out, value);
    }
    out.push(b'\n');
    out
}
