//! Reads and writes JSON like Go's `encoding/json`.

use serde_json::Value as Json;

use super::float;
use crate::value::{Entries, Value};

pub(crate) fn read(text: &str) -> Result<Value, String> {
    let json: Json = serde_json::from_str(text).map_err(|error| format!("not JSON: line {}, column {}", error.line(), error.column()))?;
    convert(&json, |number| Value::Float(number.as_f64().unwrap_or(f64::NAN)))
}

/// For secrets: integers stay integers instead of becoming floats.
pub(crate) fn exact(json: &Json) -> Result<Value, String> {
    convert(json, |number| number.as_i64().map_or_else(|| Value::Float(number.as_f64().unwrap_or(f64::NAN)), Value::Int))
}

fn convert(json: &Json, number: fn(&serde_json::Number) -> Value) -> Result<Value, String> {
    Ok(match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(value) => number(value),
        Json::String(text) => Value::text(text.as_str()),
        Json::Array(items) => Value::list(items.iter().map(|item| convert(item, number)).collect::<Result<_, _>>()?)?,
        Json::Object(fields) => {
            let entries = fields.iter().map(|(key, value)| Ok((key.as_str().into(), convert(value, number)?)));
            Value::map(entries.collect::<Result<Entries, String>>()?)?
        }
    })
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Style {
    /// Indents each level by two blanks.
    pub pretty: bool,
    /// Writes `<`, `>` and `&` unchanged instead of as `\u003c` and so on.
    pub plain: bool,
}

pub(crate) fn write(value: &Value, style: Style) -> Result<String, String> {
    let mut writer = Writer { out: String::new(), style, level: 0 };
    writer.value(value)?;
    Ok(writer.out)
}

struct Writer {
    out: String,
    style: Style,
    level: usize,
}

impl Writer {
    fn value(&mut self, value: &Value) -> Result<(), String> {
        match value.underlying() {
            Value::Nil => self.out.push_str("null"),
            Value::Bool(value) => self.out.push_str(if *value { "true" } else { "false" }),
            Value::Int(value) => self.out.push_str(&value.to_string()),
            Value::Float(value) => self.out.push_str(&number(*value)?),
            Value::Text(text) => self.string(text),
            Value::Bytes(bytes) => self.string(&String::from_utf8_lossy(bytes)),
            Value::Item(variable, key) => self.string(variable.item(key)),
            Value::List(list) => self.block('[', ']', list.items.iter().map(|item| (None, item)))?,
            Value::Map(map) => self.block('{', '}', map.entries.iter().map(|(key, value)| (Some(&**key), value)))?,
            Value::Record(record) => {
                let fields = record.kind.fields.iter().zip(&record.fields);
                self.block('{', '}', fields.map(|(name, value)| (Some(*name), value)))?;
            }
        }
        Ok(())
    }

    fn block<'a>(&mut self, open: char, close: char, items: impl Iterator<Item = (Option<&'a str>, &'a Value)>) -> Result<(), String> {
        self.out.push(open);
        self.level += 1;
        let mut is_empty = true;
        for (key, value) in items {
            if !is_empty {
                self.out.push(',');
            }
            is_empty = false;
            self.line();
            if let Some(key) = key {
                self.string(key);
                self.out.push_str(if self.style.pretty { ": " } else { ":" });
            }
            self.value(value)?;
        }
        self.level -= 1;
        if !is_empty {
            self.line();
        }
        self.out.push(close);
        Ok(())
    }

    fn line(&mut self) {
        if self.style.pretty {
            self.out.push('\n');
            (0..self.level).for_each(|_| self.out.push_str("  "));
        }
    }

    fn string(&mut self, text: &str) {
        self.out.push('"');
        for c in text.chars() {
            match c {
                '"' => self.out.push_str("\\\""),
                '\\' => self.out.push_str("\\\\"),
                '\n' => self.out.push_str("\\n"),
                '\r' => self.out.push_str("\\r"),
                '\t' => self.out.push_str("\\t"),
                '\u{8}' => self.out.push_str("\\b"),
                '\u{c}' => self.out.push_str("\\f"),
                '<' | '>' | '&' if !self.style.plain => self.out.push_str(&format!("\\u{:04x}", u32::from(c))),
                '\0'..'\u{20}' | '\u{2028}' | '\u{2029}' => self.out.push_str(&format!("\\u{:04x}", u32::from(c))),
                c => self.out.push(c),
            }
        }
        self.out.push('"');
    }
}

fn number(value: f64) -> Result<String, String> {
    if !value.is_finite() {
        return Err("JSON has no infinite numbers".to_owned());
    }
    let magnitude = value.abs();
    if magnitude == 0.0 || (1e-6..1e21).contains(&magnitude) {
        return Ok(float::fixed(value, None));
    }
    Ok(float::exponent(value, None).replace("e-0", "e-"))
}
