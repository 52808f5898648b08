mod day;
mod decisions;
mod syntax;

use serde_json::Value;

use crate::{Parsed, Policy};
use pannier_model::ConfigValue;
use pannier_util::clock::Timestamp;

fn config(value: Value) -> ConfigValue {
    match value {
        Value::Null => ConfigValue::Null,
        Value::Bool(flag) => ConfigValue::Bool(flag),
        Value::Number(number) => number.as_i64().map_or_else(|| ConfigValue::Float(number.as_f64().unwrap()), ConfigValue::Int),
        Value::String(text) => ConfigValue::String(text),
        Value::Array(items) => ConfigValue::List(items.into_iter().map(config).collect()),
        Value::Object(map) => ConfigValue::Map(map.into_iter().map(|(key, value)| (key, config(value))).collect()),
    }
}

fn parsed(value: Value) -> Parsed {
    crate::parse(&config(value))
}

fn policy(value: Value) -> Policy {
    let parsed = parsed(value);
    assert_eq!(parsed.findings, []);
    parsed.policy.unwrap()
}

fn at(second: u32) -> Timestamp {
    Timestamp(i64::from(second) * 1_000_000_000)
}
