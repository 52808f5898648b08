//! Evaluates expressions on JSON values.
//!
//! `null` stands for the empty value of whatever type the field has, as an unset Go field does. A missing key below the top level
//! (an absent map entry, or a field that only some drivers set) equals and contains nothing; an unknown top-level name is an error.

use serde_json::Value;

use super::{Expression, FilterError, Operator, Order, Selector};
use pannier_util::clock::Timestamp;

/// An object, and the variables that `any` and `all` have bound to parts of it.
pub(super) struct Scope<'a> {
    object: &'a Value,
    names: Vec<(&'a str, Value)>,
}

impl<'a> Scope<'a> {
    pub(super) fn of(object: &'a Value) -> Self {
        Self { object, names: Vec::new() }
    }

    fn with(&self, names: Vec<(&'a str, Value)>) -> Self {
        Self { object: self.object, names: self.names.iter().cloned().chain(names).collect() }
    }
}

pub(super) fn evaluate(expression: &Expression, scope: &Scope<'_>) -> Result<bool, FilterError> {
    match expression {
        Expression::Any(parts) => {
            for part in parts {
                if evaluate(part, scope)? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        Expression::All(parts) => {
            for part in parts {
                if !evaluate(part, scope)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        Expression::Not(inner) => evaluate(inner, scope).map(|result| !result),
        Expression::Each { is_every, selector, names, inner } => {
            for (key, value) in parts_of(selector, select(selector, scope)?)? {
                // A single name is bound to the value for a list, and to the key for a map.
                let bound = match names.as_slice() {
                    [name] => vec![(name.as_str(), if key.is_string() { key } else { value })],
                    [first, second] => vec![(first.as_str(), key), (second.as_str(), value)],
                    _ => Vec::new(),
                };
                if evaluate(inner, &scope.with(bound))? != *is_every {
                    return Ok(!is_every);
                }
            }
            Ok(*is_every)
        }
        Expression::Match { selector, operator, negated } => {
            let result = match select(selector, scope)? {
                Some(selected) => compare(selector, operator, selected)?,
                None => matches!(operator, Operator::Empty | Operator::Nil),
            };
            Ok(result != *negated)
        }
    }
}

/// The elements of a list or map, each with its index or key.
fn parts_of(selector: &Selector, selected: Option<&Value>) -> Result<Vec<(Value, Value)>, FilterError> {
    match selected {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Array(items)) => Ok(items.iter().enumerate().map(|(index, item)| (index.into(), item.clone())).collect()),
        Some(Value::Object(fields)) => Ok(fields.iter().map(|(name, value)| (name.as_str().into(), value.clone())).collect()),
        Some(scalar) => Err(FilterError::Mismatch { selector: selector.to_string(), kind: kind(scalar), operator: "any" }),
    }
}

/// `None`: the key is missing.
fn select<'a>(selector: &Selector, scope: &'a Scope<'_>) -> Result<Option<&'a Value>, FilterError> {
    let bound = selector.path.first().and_then(|first| scope.names.iter().rev().find(|(name, _)| name == first));
    let (mut value, skipped) = bound.map_or((scope.object, 0), |(_, value)| (value, 1));
    for (depth, step) in selector.path.iter().enumerate().skip(skipped) {
        let found = match value {
            Value::Object(fields) => fields.get(step),
            Value::Array(items) => step.parse::<usize>().ok().and_then(|at| items.get(at)),
            Value::Null => None,
            scalar => {
                return Err(FilterError::Mismatch { selector: selector.path[..depth].join("."), kind: kind(scalar), operator: "." });
            }
        };
        value = match found {
            Some(value) => value,
            None if depth == 0 => return Err(FilterError::UnknownField { selector: selector.to_string() }),
            None => return Ok(None),
        };
    }
    Ok(Some(value))
}

fn compare(selector: &Selector, operator: &Operator, selected: &Value) -> Result<bool, FilterError> {
    let mismatch = || FilterError::Mismatch { selector: selector.to_string(), kind: kind(selected), operator: operator.name() };
    match operator {
        Operator::Equal(value) => equals(selector, selected, value),
        Operator::Contains(value) => match selected {
            Value::Array(items) => Ok(items.iter().any(|item| equals(selector, item, value).unwrap_or(false))),
            Value::Object(fields) => Ok(fields.contains_key(value)),
            Value::String(text) => Ok(text.contains(value.as_str())),
            Value::Null => Ok(false),
            Value::Bool(_) | Value::Number(_) => Err(mismatch()),
        },
        Operator::Matches(regex) => match selected {
            Value::String(text) => Ok(regex.is_match(text)),
            Value::Null => Ok(regex.is_match("")),
            _ => Err(mismatch()),
        },
        Operator::Order(order, value) => {
            let (left, right) = match selected {
                Value::Number(_) | Value::Null => (selected.as_f64().unwrap_or_default(), measure(value)),
                Value::String(text) => (measure(text).ok_or_else(mismatch)?, measure(value)),
                _ => return Err(mismatch()),
            };
            let wrong = || FilterError::Value { selector: selector.to_string(), kind: "number or time", value: value.clone() };
            let right = right.ok_or_else(wrong)?;
            Ok(match order {
                Order::Less => left < right,
                Order::LessOrEqual => left <= right,
                Order::Greater => left > right,
                Order::GreaterOrEqual => left >= right,
            })
        }
        Operator::Empty => match selected {
            Value::Null => Ok(true),
            Value::String(text) => Ok(text.is_empty()),
            Value::Array(items) => Ok(items.is_empty()),
            Value::Object(fields) => Ok(fields.is_empty()),
            Value::Bool(_) | Value::Number(_) => Err(mismatch()),
        },
        Operator::Nil => Ok(selected.is_null()),
    }
}

/// Parses a number, or a time such as `2026-01-02T03:04:05Z`. A time becomes nanoseconds, as in the API.
fn measure(text: &str) -> Option<f64> {
    text.parse().ok().or_else(|| Some(Timestamp::from_rfc3339(text)?.0 as f64))
}

/// Go's `strconv.ParseBool`.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Whether a scalar equals a value that was written as text.
fn equals(selector: &Selector, selected: &Value, value: &str) -> Result<bool, FilterError> {
    let wrong_value = |kind| FilterError::Value { selector: selector.to_string(), kind, value: value.to_owned() };
    match selected {
        Value::String(text) => Ok(text == value),
        Value::Null => Ok(value.is_empty()),
        Value::Bool(selected) => boolean(value).map(|value| value == *selected).ok_or_else(|| wrong_value("boolean")),
        // Integers are compared exactly, because indexes and times do not fit into a float.
        Value::Number(selected) => match (value.parse::<i128>(), selected.as_i128()) {
            (Ok(value), Some(selected)) => Ok(value == selected),
            _ => value.parse::<f64>().map(|value| Some(value) == selected.as_f64()).map_err(|_| wrong_value("number")),
        },
        Value::Array(_) | Value::Object(_) => {
            Err(FilterError::Mismatch { selector: selector.to_string(), kind: kind(selected), operator: "==" })
        }
    }
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "text",
        Value::Array(_) => "list",
        Value::Object(_) => "map",
    }
}
