use super::convert::{float, integer};
use super::{Arity, Function, Outcome};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("sprig_add", Arity::at_least(1), |arguments| fold(arguments, i64::checked_add)),
    Function::pure("sprig_add1", Arity::exactly(1), |arguments| fold(&[arguments[0].clone(), Value::Int(1)], i64::checked_add)),
    Function::pure("sprig_addf", Arity::at_least(1), |arguments| fold_floats(arguments, |a, b| a + b)),
    Function::pure("sprig_atoi", Arity::exactly(1), |arguments| {
        Ok(Value::Int(arguments[0].as_str().and_then(|text| text.parse().ok()).unwrap_or(0)))
    }),
    Function::pure("sprig_ceil", Arity::exactly(1), |arguments| Ok(Value::Float(float(&arguments[0]).ceil()))),
    Function::pure("sprig_div", Arity::exactly(2), |arguments| fold(arguments, i64::checked_div)),
    Function::pure("sprig_divf", Arity::at_least(1), |arguments| fold_floats(arguments, |a, b| a / b)),
    Function::pure("sprig_float64", Arity::exactly(1), |arguments| Ok(Value::Float(float(&arguments[0])))),
    Function::pure("sprig_floor", Arity::exactly(1), |arguments| Ok(Value::Float(float(&arguments[0]).floor()))),
    Function::pure("sprig_int", Arity::exactly(1), |arguments| Ok(Value::Int(integer(&arguments[0])))),
    Function::pure("sprig_int64", Arity::exactly(1), |arguments| Ok(Value::Int(integer(&arguments[0])))),
    Function::pure("sprig_max", Arity::at_least(1), |arguments| fold(arguments, |a, b| Some(a.max(b)))),
    Function::pure("sprig_maxf", Arity::at_least(1), |arguments| fold_floats(arguments, f64::max)),
    Function::pure("sprig_min", Arity::at_least(1), |arguments| fold(arguments, |a, b| Some(a.min(b)))),
    Function::pure("sprig_minf", Arity::at_least(1), |arguments| fold_floats(arguments, f64::min)),
    Function::pure("sprig_mod", Arity::exactly(2), |arguments| fold(arguments, i64::checked_rem)),
    Function::pure("sprig_mul", Arity::at_least(1), |arguments| fold(arguments, i64::checked_mul)),
    Function::pure("sprig_mulf", Arity::at_least(1), |arguments| fold_floats(arguments, |a, b| a * b)),
    Function::pure("sprig_round", Arity::between(2, 3), |arguments| {
        let scale = 10f64.powi(i32::try_from(integer(&arguments[1])).unwrap_or(0).clamp(-300, 300));
        // The third argument is the smallest fraction that is rounded up.
        let half = arguments.get(2).map_or(0.5, float);
        let scaled = float(&arguments[0]) * scale;
        let rounded = if scaled.abs().fract() >= half { scaled.abs().ceil() } else { scaled.abs().floor() };
        Ok(Value::Float(rounded.copysign(scaled) / scale))
    }),
    Function::pure("sprig_sub", Arity::exactly(2), |arguments| fold(arguments, i64::checked_sub)),
    Function::pure("sprig_subf", Arity::at_least(1), |arguments| fold_floats(arguments, |a, b| a - b)),
];

fn fold(arguments: &[Value], combine: fn(i64, i64) -> Option<i64>) -> Outcome {
    let mut numbers = arguments.iter().map(integer);
    let first = numbers.next().unwrap_or(0);
    let result = numbers.try_fold(first, combine);
    result.map(Value::Int).ok_or_else(|| "division by zero, or a result that is too large".to_owned())
}

fn fold_floats(arguments: &[Value], combine: fn(f64, f64) -> f64) -> Outcome {
    Ok(Value::Float(arguments.iter().map(float).reduce(combine).unwrap_or(0.0)))
}
