//! Converts any value to a string or a number.

use crate::functions::arguments::printed;
use crate::syntax::literal::{self, Number};
use crate::value::Value;

pub(super) fn text(arguments: &[Value], index: usize) -> String {
    printed(&arguments[index])
}

/// Returns 0 for values that are not numbers.
pub(super) fn integer(value: &Value) -> i64 {
    match value.underlying() {
        Value::Int(value) => *value,
        // The conversion saturates.
        Value::Float(value) => *value as i64,
        Value::Bool(value) => i64::from(*value),
        value => match value.as_str().map(literal::number) {
            Some(Ok(Number::Integer(value))) => value,
            _ => 0,
        },
    }
}

pub(super) fn float(value: &Value) -> f64 {
    match value.underlying() {
        Value::Int(value) => *value as f64,
        Value::Float(value) => *value,
        Value::Bool(value) => f64::from(u8::from(*value)),
        value => value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0.0),
    }
}

/// For sizes and positions: negative numbers become 0.
pub(super) fn size(value: &Value) -> usize {
    usize::try_from(integer(value)).unwrap_or(0)
}
