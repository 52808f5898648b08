use std::collections::HashSet;

use super::convert::{integer, size};
use super::{Arity, Function, Outcome};
use crate::functions::arguments::list;
use crate::functions::collections::{identity, is_same};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("sprig_append", Arity::exactly(2), |arguments| Value::list([list(arguments, 0)?, &arguments[1..]].concat())),
    Function::pure("sprig_chunk", Arity::exactly(2), |arguments| {
        let chunks = list(arguments, 1)?.chunks(size(&arguments[0]).max(1));
        Value::list(chunks.map(|chunk| Value::list(chunk.to_vec())).collect::<Result<_, _>>()?)
    }),
    Function::pure("sprig_compact", Arity::exactly(1), |arguments| {
        Value::list(list(arguments, 0)?.iter().filter(|item| item.is_true()).cloned().collect())
    }),
    Function::pure("sprig_concat", Arity::at_least(0), |arguments| {
        let lists = (0..arguments.len()).map(|index| list(arguments, index));
        Value::list(lists.collect::<Result<Vec<_>, _>>()?.concat())
    }),
    Function::pure("sprig_first", Arity::exactly(1), |arguments| Ok(list(arguments, 0)?.first().cloned().unwrap_or(Value::Nil))),
    Function::pure("sprig_has", Arity::exactly(2), |arguments| match &arguments[1] {
        Value::Nil => Ok(Value::Bool(false)),
        _ => Ok(list(arguments, 1)?.iter().any(|item| is_same(item, &arguments[0])).into()),
    }),
    Function::pure("sprig_initial", Arity::exactly(1), |arguments| {
        Value::list(list(arguments, 0)?.split_last().map(|(_, initial)| initial.to_vec()).unwrap_or_default())
    }),
    Function::pure("sprig_last", Arity::exactly(1), |arguments| Ok(list(arguments, 0)?.last().cloned().unwrap_or(Value::Nil))),
    Function::pure("sprig_list", Arity::at_least(0), |arguments| Value::list(arguments.to_vec())),
    Function::pure("sprig_prepend", Arity::exactly(2), |arguments| Value::list([&arguments[1..], list(arguments, 0)?].concat())),
    Function::pure("sprig_rest", Arity::exactly(1), |arguments| Value::list(list(arguments, 0)?.iter().skip(1).cloned().collect())),
    Function::pure("sprig_reverse", Arity::exactly(1), |arguments| Value::list(list(arguments, 0)?.iter().rev().cloned().collect())),
    Function::pure("sprig_seq", Arity::between(1, 3), |arguments| {
        let number = |index: usize| integer(&arguments[index]);
        let toward = |from: i64, to: i64| if to < from { -1 } else { 1 };
        let (start, step, end) = match arguments.len() {
            1 => (1, toward(1, number(0)), number(0)),
            2 => (number(0), toward(number(0), number(1)), number(1)),
            _ => (number(0), number(1), number(2)),
        };
        let numbers = steps(start, end.saturating_add(step.signum()), step)?;
        let texts: Vec<String> = numbers.iter().map(ToString::to_string).collect();
        Ok(texts.join(" ").into())
    }),
    Function::pure("sprig_slice", Arity::between(1, 3), |arguments| {
        let items = list(arguments, 0)?;
        let end = arguments.get(2).map_or(items.len(), size).min(items.len());
        Value::list(items[arguments.get(1).map_or(0, size).min(end)..end].to_vec())
    }),
    Function::pure("sprig_uniq", Arity::exactly(1), |arguments| distinct(list(arguments, 0)?)),
    Function::pure("sprig_until", Arity::exactly(1), |arguments| {
        let end = integer(&arguments[0]);
        numbers(0, end, if end < 0 { -1 } else { 1 })
    }),
    Function::pure("sprig_untilStep", Arity::exactly(3), |arguments| {
        numbers(integer(&arguments[0]), integer(&arguments[1]), integer(&arguments[2]))
    }),
    Function::pure("sprig_without", Arity::at_least(1), |arguments| {
        let is_kept = |item: &&Value| !arguments[1..].iter().any(|other| is_same(item, other));
        Value::list(list(arguments, 0)?.iter().filter(is_kept).cloned().collect())
    }),
];

const MAX_NUMBERS: usize = 1_000_000;

/// The numbers from `start` to before `end`; empty if the step leads away from `end`.
fn steps(start: i64, end: i64, step: i64) -> Result<Vec<i64>, String> {
    let mut numbers = Vec::new();
    let mut next = Some(start);
    while let Some(number) = next.filter(|number| if step < 0 { *number > end } else { step > 0 && *number < end }) {
        if numbers.len() == MAX_NUMBERS {
            return Err(format!("more than {MAX_NUMBERS} numbers"));
        }
        numbers.push(number);
        next = number.checked_add(step);
    }
    Ok(numbers)
}

fn numbers(start: i64, end: i64, step: i64) -> Outcome {
    Value::list(steps(start, end, step)?.into_iter().map(Value::Int).collect())
}

fn distinct(items: &[Value]) -> Outcome {
    let mut seen = HashSet::new();
    Value::list(items.iter().filter(|item| seen.insert(identity(item))).cloned().collect())
}
