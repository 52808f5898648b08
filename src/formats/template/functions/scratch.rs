//! `scratch`: named values that exist during one run of a template.

use super::arguments::text;
use super::{Arity, Function, Outcome};
use crate::run::Run;
use crate::value::{Entries, RecordKind, Value};

pub(super) const FUNCTIONS: &[Function] =
    &[Function::pure("scratch", Arity::exactly(0), |_| Value::record(&SCRATCH, Vec::new())).constant()];

/// The record has only methods. The values are stored in the run.
pub(crate) static SCRATCH: RecordKind = RecordKind { name: "scratch", fields: &[], printed: None };

pub(crate) fn call(run: &mut Run<'_>, method: &str, arguments: &[Value]) -> Outcome {
    let arity = match method {
        "Get" | "Key" | "MapValues" => 1,
        "Set" | "SetX" => 2,
        "MapSet" | "MapSetX" => 3,
        _ => return Err(format!("scratch has no {method}: there are Get, Key, Set, SetX, MapSet, MapSetX and MapValues")),
    };
    Arity::exactly(arity).check(arguments.len()).map_err(|expected| format!("takes {expected}, and gets {}", arguments.len()))?;
    let name = text(arguments, 0)?;
    let values = &mut run.scratch;
    match method {
        "Get" => return Ok(values.get(name).cloned().unwrap_or(Value::Nil)),
        "Key" => return Ok(Value::Bool(values.contains_key(name))),
        "MapValues" => {
            return match values.get(name) {
                None => Ok(Value::Nil),
                Some(Value::Map(map)) => Value::list(map.entries.values().cloned().collect()),
                Some(_) => Err("this value is not a map".to_owned()),
            };
        }
        "SetX" if values.contains_key(name) => {}
        "Set" | "SetX" => {
            values.insert(name.into(), arguments[1].clone());
        }
        _ => {
            let mut entries = match values.get(name) {
                None => Entries::new(),
                Some(Value::Map(map)) => map.entries.clone(),
                Some(_) => return Err("this value is not a map".to_owned()),
            };
            let copied = values.get(name).map_or(0, |map| map.measure().bytes);
            let key = text(arguments, 1)?;
            if method == "MapSet" || !entries.contains_key(key) {
                entries.insert(key.into(), arguments[2].clone());
            }
            values.insert(name.into(), Value::map(entries)?);
            run.spend(copied)?;
        }
    }
    Ok(Value::text(""))
}
