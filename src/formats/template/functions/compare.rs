//! Comparisons with Go's rules: values of different types cannot be compared.

use std::cmp::Ordering;

use super::{Arity, Function, Outcome};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("eq", Arity::at_least(2), equal_to_any).constant(),
    Function::pure("ne", Arity::exactly(2), |arguments| Ok(Value::Bool(!equal(&arguments[0], &arguments[1])?))).constant(),
    Function::pure("lt", Arity::exactly(2), |arguments| Ok(Value::Bool(order(arguments)?.is_some_and(Ordering::is_lt)))).constant(),
    Function::pure("le", Arity::exactly(2), |arguments| Ok(Value::Bool(order(arguments)?.is_some_and(Ordering::is_le)))).constant(),
    Function::pure("gt", Arity::exactly(2), |arguments| Ok(Value::Bool(order(arguments)?.is_some_and(Ordering::is_gt)))).constant(),
    Function::pure("ge", Arity::exactly(2), |arguments| Ok(Value::Bool(order(arguments)?.is_some_and(Ordering::is_ge)))).constant(),
];

/// `eq a b c` is true if a equals b or c.
fn equal_to_any(arguments: &[Value]) -> Outcome {
    for other in &arguments[1..] {
        if equal(&arguments[0], other)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

fn equal(left: &Value, right: &Value) -> Result<bool, String> {
    match (left.underlying(), right.underlying()) {
        (Value::Nil, Value::Nil) => Ok(true),
        (Value::Nil, _) | (_, Value::Nil) => Ok(false),
        (Value::Bool(left), Value::Bool(right)) => Ok(left == right),
        (Value::Int(left), Value::Int(right)) => Ok(left == right),
        (Value::Float(left), Value::Float(right)) => Ok(left == right),
        _ => match (left.as_bytes(), right.as_bytes()) {
            (Some(left), Some(right)) => Ok(left == right),
            _ => Err(incomparable(left, right)),
        },
    }
}

/// `None` if one of the values is NaN.
fn order(arguments: &[Value]) -> Result<Option<Ordering>, String> {
    match (arguments[0].underlying(), arguments[1].underlying()) {
        (Value::Int(left), Value::Int(right)) => Ok(Some(left.cmp(right))),
        (Value::Float(left), Value::Float(right)) => Ok(left.partial_cmp(right)),
        (left, right) => match (left.as_bytes(), right.as_bytes()) {
            (Some(left), Some(right)) => Ok(Some(left.cmp(right))),
            _ => Err(incomparable(left, right)),
        },
    }
}

fn incomparable(left: &Value, right: &Value) -> String {
    let way_out = match (left, right) {
        (Value::Int(_) | Value::Float(_), Value::Text(_)) | (Value::Text(_), Value::Int(_) | Value::Float(_)) => {
            ": use parseInt or parseFloat"
        }
        (Value::Int(_), Value::Float(_)) | (Value::Float(_), Value::Int(_)) => ": write 1.0 for a float, or use sprig_int",
        _ => "",
    };
    format!("{} and {} cannot be compared{way_out}", left.kind(), right.kind())
}
