//! Functions for defaults, types, JSON and paths.

use super::convert::text;
use super::{Arity, Function};
use crate::format::json::{self, Style};
use crate::functions::arguments::truth;
use crate::functions::collections::is_same;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("sprig_all", Arity::at_least(0), |arguments| Ok(arguments.iter().all(Value::is_true).into())).constant(),
    Function::pure("sprig_any", Arity::at_least(0), |arguments| Ok(arguments.iter().any(Value::is_true).into())).constant(),
    Function::pure("sprig_base", Arity::exactly(1), |arguments| Ok(Value::text(base(&text(arguments, 0))))),
    Function::pure("sprig_clean", Arity::exactly(1), |arguments| Ok(clean(&text(arguments, 0)).into())),
    Function::pure("sprig_coalesce", Arity::at_least(0), |arguments| {
        Ok(arguments.iter().find(|value| value.is_true()).cloned().unwrap_or(Value::Nil))
    })
    .constant(),
    Function::pure("sprig_deepEqual", Arity::exactly(2), |arguments| Ok(is_same(&arguments[0], &arguments[1]).into())),
    Function::pure("sprig_default", Arity::between(1, 2), |arguments| {
        Ok(arguments.get(1).filter(|value| value.is_true()).unwrap_or(&arguments[0]).clone())
    })
    .constant(),
    Function::pure("sprig_dir", Arity::exactly(1), |arguments| {
        let path = text(arguments, 0);
        Ok(clean(path.rfind('/').map_or("", |slash| &path[..=slash])).into())
    }),
    Function::pure("sprig_empty", Arity::exactly(1), |arguments| Ok((!arguments[0].is_true()).into())).constant(),
    Function::pure("sprig_ext", Arity::exactly(1), |arguments| {
        let path = text(arguments, 0);
        let name = path.rsplit('/').next().unwrap_or_default();
        Ok(Value::text(name.rfind('.').map_or("", |dot| &name[dot..])))
    }),
    // The error is the template author's own text.
    Function::pure("sprig_fail", Arity::exactly(1), |arguments| Err(text(arguments, 0))),
    Function::pure("sprig_fromJson", Arity::exactly(1), |arguments| Ok(json::read(&text(arguments, 0)).unwrap_or(Value::Nil))),
    Function::pure("sprig_isAbs", Arity::exactly(1), |arguments| Ok(text(arguments, 0).starts_with('/').into())),
    Function::pure("sprig_kindIs", Arity::exactly(2), |arguments| Ok((text(arguments, 0) == kind(&arguments[1])).into())),
    Function::pure("sprig_kindOf", Arity::exactly(1), |arguments| Ok(Value::text(kind(&arguments[0])))).constant(),
    Function::pure("sprig_ternary", Arity::exactly(3), |arguments| Ok(arguments[usize::from(!truth(arguments, 2)?)].clone())).constant(),
    Function::pure("sprig_toJson", Arity::exactly(1), |arguments| Ok(json::write(&arguments[0], Style::default())?.into())),
    Function::pure("sprig_toPrettyJson", Arity::exactly(1), |arguments| {
        Ok(json::write(&arguments[0], Style { pretty: true, plain: false })?.into())
    }),
    Function::pure("sprig_toRawJson", Arity::exactly(1), |arguments| {
        Ok(json::write(&arguments[0], Style { pretty: false, plain: true })?.into())
    }),
];

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Nil => "invalid",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int",
        Value::Float(_) => "float64",
        Value::Text(_) | Value::Bytes(_) | Value::Item(..) => "string",
        Value::List(_) => "slice",
        Value::Map(_) => "map",
        Value::Record(_) => "struct",
    }
}

fn base(path: &str) -> &str {
    match path.trim_end_matches('/').rsplit('/').next() {
        Some("") | None if path.is_empty() => ".",
        Some("") | None => "/",
        Some(name) => name,
    }
}

/// Removes `.`, `..` and double slashes, without looking at the file system.
fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            ".." if is_absolute => {}
            part => parts.push(part),
        }
    }
    match (is_absolute, parts.is_empty()) {
        (true, _) => format!("/{}", parts.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => parts.join("/"),
    }
}
