//! Converts flat keys with slashes to nested maps.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::arguments::{list, map};
use super::{Arity, Function, Outcome};
use crate::limits;
use crate::value::{Entries, Map, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("byKey", Arity::exactly(1), by_key),
    Function::pure("explode", Arity::exactly(1), |arguments| {
        let mut root = Tree::Folder(BTreeMap::new());
        for pair in list(arguments, 0)? {
            let (key, value) = pair_of(pair)?;
            root.insert(key, value.clone())?;
        }
        root.into_value()
    }),
    Function::pure("explodeMap", Arity::exactly(1), |arguments| {
        let mut root = Tree::Folder(BTreeMap::new());
        for (key, value) in &map(arguments, 0)?.entries {
            root.insert(key, value.clone())?;
        }
        root.into_value()
    }),
    Function::pure("mergeMap", Arity::exactly(2), |arguments| merge(map(arguments, 0)?, map(arguments, 1)?, false)),
    Function::pure("mergeMapWithOverride", Arity::exactly(2), |arguments| merge(map(arguments, 0)?, map(arguments, 1)?, true)),
];

fn pair_of(pair: &Value) -> Result<(&str, &Value), String> {
    let wrong = || "needs what ls or tree gives".to_owned();
    let Value::Record(record) = pair else { return Err(wrong()) };
    let key = record.field("Key").and_then(Value::as_str).ok_or_else(wrong)?;
    Ok((key, record.field("Value").ok_or_else(wrong)?))
}

/// A nested map under construction.
enum Tree {
    Leaf(Value),
    Folder(BTreeMap<Arc<str>, Tree>),
}

impl Tree {
    fn insert(&mut self, key: &str, value: Value) -> Result<(), String> {
        if key.matches('/').count() > limits::VALUE_DEPTH {
            return Err(format!("a key has more than {} levels", limits::VALUE_DEPTH));
        }
        let mut folder = self;
        let (path, name) = key.rsplit_once('/').map_or((None, key), |(path, name)| (Some(path), name));
        for part in path.into_iter().flat_map(|path| path.split('/')) {
            let Self::Folder(entries) = folder else { return Err(conflict()) };
            folder = entries.entry(part.into()).or_insert_with(|| Self::Folder(BTreeMap::new()));
        }
        let Self::Folder(entries) = folder else { return Err(conflict()) };
        if name.is_empty() {
            return Ok(());
        }
        match entries.insert(name.into(), Self::Leaf(value)) {
            Some(Self::Folder(_)) => Err(conflict()),
            _ => Ok(()),
        }
    }

    fn into_value(self) -> Outcome {
        match self {
            Self::Leaf(value) => Ok(value),
            Self::Folder(entries) => {
                let entries = entries.into_iter().map(|(name, entry)| Ok((name, entry.into_value()?)));
                Value::map(entries.collect::<Result<Entries, String>>()?)
            }
        }
    }
}

fn conflict() -> String {
    "a key is both a value and a folder".to_owned()
}

/// Groups pairs by the first part of their key.
fn by_key(arguments: &[Value]) -> Outcome {
    let mut groups = Tree::Folder(BTreeMap::new());
    for pair in list(arguments, 0)? {
        let (key, _) = pair_of(pair)?;
        let Value::Record(record) = pair else { continue };
        if let Some((_, rest)) = key.split_once('/') {
            groups.insert(key, record.with_field("Key", Value::text(rest))?)?;
        }
    }
    groups.into_value()
}

/// Merges maps that exist on both sides. For other values, `source` takes precedence if `overrides` is set, otherwise `target`.
fn merge(target: &Map, source: &Map, overrides: bool) -> Outcome {
    let mut merged = target.entries.clone();
    for (key, value) in &source.entries {
        let value = match (merged.get(key), value) {
            (Some(Value::Map(target)), Value::Map(source)) => merge(target, source, overrides)?,
            (Some(present), _) if !overrides => present.clone(),
            _ => value.clone(),
        };
        merged.insert(key.clone(), value);
    }
    Value::map(merged)
}
