//! Converts strings to other values. A missing answer is an empty string, so each function accepts one.

use super::arguments::text;
use super::{Arity, Function, Outcome};
use crate::format::{json, yaml};
use crate::value::{Entries, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("parseBool", Arity::exactly(1), |arguments| match text(arguments, 0)? {
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
        _ => Err("the text is neither true nor false".to_owned()),
    }),
    Function::pure("parseFloat", Arity::exactly(1), |arguments| match text(arguments, 0)? {
        "" => Ok(Value::Float(0.0)),
        text => text.parse().map(Value::Float).map_err(|_| "the text is not a number".to_owned()),
    }),
    Function::pure("parseInt", Arity::exactly(1), |arguments| integer(text(arguments, 0)?)),
    Function::pure("parseJSON", Arity::exactly(1), |arguments| match text(arguments, 0)? {
        "" => Value::map(Entries::new()),
        text => json::read(text),
    }),
    Function::pure("parseUint", Arity::exactly(1), |arguments| match integer(text(arguments, 0)?)? {
        Value::Int(negative) if negative < 0 => Err("the number is negative".to_owned()),
        value => Ok(value),
    }),
    Function::pure("parseYAML", Arity::exactly(1), |arguments| match text(arguments, 0)? {
        "" => Value::map(Entries::new()),
        text => yaml::read(text),
    }),
];

fn integer(text: &str) -> Outcome {
    match text {
        "" => Ok(Value::Int(0)),
        text => text.parse().map(Value::Int).map_err(|_| "the text is not an integer".to_owned()),
    }
}
