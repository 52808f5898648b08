//! Arithmetic. The order of the arguments is for pipes: `5 | subtract 1` is 4.

use super::{Arity, Function, Outcome};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("add", Arity::exactly(2), |arguments| calculate(arguments, i64::checked_add, |a, b| b + a)).constant(),
    Function::pure("subtract", Arity::exactly(2), |arguments| calculate(arguments, i64::checked_sub, |a, b| a - b)).constant(),
    Function::pure("multiply", Arity::exactly(2), |arguments| calculate(arguments, i64::checked_mul, |a, b| a * b)).constant(),
    Function::pure("divide", Arity::exactly(2), |arguments| calculate(arguments, i64::checked_div, |a, b| a / b)).constant(),
    Function::pure("modulo", Arity::exactly(2), modulo).constant(),
    Function::pure("minimum", Arity::exactly(2), |arguments| calculate(arguments, |a, b| Some(a.min(b)), f64::min)).constant(),
    Function::pure("maximum", Arity::exactly(2), |arguments| calculate(arguments, |a, b| Some(a.max(b)), f64::max)).constant(),
];

/// The result of two integers is an integer, otherwise a float. The second argument is the left operand.
fn calculate(arguments: &[Value], integers: fn(i64, i64) -> Option<i64>, floats: fn(f64, f64) -> f64) -> Outcome {
    let float = |value: &Value| match value {
        Value::Int(value) => Ok(*value as f64),
        Value::Float(value) => Ok(*value),
        value => Err(format!("{} is no number: use parseInt or parseFloat", value.kind())),
    };
    match (&arguments[1], &arguments[0]) {
        (Value::Int(left), Value::Int(right)) => {
            integers(*left, *right).map(Value::Int).ok_or_else(|| "division by zero, or a result that is too large".to_owned())
        }
        (left, right) => Ok(Value::Float(floats(float(left)?, float(right)?))),
    }
}

fn modulo(arguments: &[Value]) -> Outcome {
    match arguments {
        [Value::Int(_), Value::Int(_)] => calculate(arguments, i64::checked_rem, |a, b| a % b),
        _ => Err("both arguments must be integers".to_owned()),
    }
}
