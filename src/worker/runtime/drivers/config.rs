//! Reads the values of a task's `config`.

use std::time::Duration;

use crate::driver::ConfigProblem;
use pannier_model::ConfigValue;
use pannier_model::driver_keys::{self, WrongKey};
use pannier_util::go_duration;

/// Checks the keys and their types. Returns all problems at once.
pub fn check(driver: &str, config: &ConfigValue) -> Vec<ConfigProblem> {
    let problem = |wrong: WrongKey| {
        let WrongKey { path, message, value, help } = wrong;
        let help = help.filter(|_| value.is_none());
        ConfigProblem { path, problem: help.map(|help| format!("{message}; {help}")).unwrap_or(message) }
    };
    driver_keys::check(driver, config).into_iter().map(problem).collect()
}

/// A scalar value as text.
pub fn scalar(value: &ConfigValue) -> Option<String> {
    match value {
        ConfigValue::String(text) => Some(text.clone()),
        ConfigValue::Int(number) => Some(number.to_string()),
        ConfigValue::Float(number) => Some(number.to_string()),
        ConfigValue::Bool(value) => Some(value.to_string()),
        _ => None,
    }
}

pub fn text(config: &ConfigValue, key: &str) -> String {
    config.get(key).and_then(scalar).unwrap_or_default()
}

pub fn text_list(config: &ConfigValue, key: &str) -> Vec<String> {
    match config.get(key) {
        Some(ConfigValue::List(items)) => items.iter().filter_map(scalar).collect(),
        _ => Vec::new(),
    }
}

pub fn boolean(config: &ConfigValue, key: &str) -> bool {
    config.get(key).and_then(as_bool).unwrap_or(false)
}

pub fn integer(config: &ConfigValue, key: &str) -> Option<i64> {
    config.get(key).and_then(as_integer)
}

pub fn duration(config: &ConfigValue, key: &str) -> Duration {
    config.get(key).and_then(as_duration).unwrap_or_default()
}

fn as_bool(value: &ConfigValue) -> Option<bool> {
    match value {
        ConfigValue::Bool(value) => Some(*value),
        ConfigValue::String(text) => text.parse().ok(),
        _ => None,
    }
}

fn as_integer(value: &ConfigValue) -> Option<i64> {
    match value {
        ConfigValue::Int(value) => Some(*value),
        ConfigValue::String(text) => text.parse().ok(),
        _ => None,
    }
}

fn as_duration(value: &ConfigValue) -> Option<Duration> {
    match value {
        ConfigValue::Int(nanos) => u64::try_from(*nanos).ok().map(Duration::from_nanos),
        ConfigValue::String(text) => go_duration::parse(text).ok(),
        _ => None,
    }
}

/// Whether a text in the value, at any depth, contains `${`.
pub fn has_reference(value: &ConfigValue) -> bool {
    match value {
        ConfigValue::String(text) => text.contains("${"),
        ConfigValue::List(items) => items.iter().any(has_reference),
        ConfigValue::Map(items) => items.values().any(has_reference),
        ConfigValue::Null | ConfigValue::Bool(_) | ConfigValue::Int(_) | ConfigValue::Float(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_does_not_show_the_value() {
        let text = |text: &str| ConfigValue::String(text.to_owned());
        let config = ConfigValue::Map([("command".to_owned(), text("a")), ("args".to_owned(), text("--token=secret"))].into());
        let problems: Vec<String> = check("raw_exec", &config).iter().map(ToString::to_string).collect();
        assert_eq!(problems, ["config.args: must be a list of strings"]);
    }

    #[test]
    fn durations_are_texts_or_nanoseconds() {
        let config =
            ConfigValue::Map([("a".to_owned(), ConfigValue::String("1m".into())), ("b".to_owned(), ConfigValue::Int(1_000_000))].into());
        assert_eq!((duration(&config, "a"), duration(&config, "b")), (Duration::from_secs(60), Duration::from_millis(1)));
    }
}
