use super::convert::text;
use super::{Arity, Function, Outcome};
use crate::functions::arguments::map;
use crate::value::{Entries, Map, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("sprig_dict", Arity::at_least(0), |arguments| {
        let pairs = arguments.chunks(2).map(|pair| (text(pair, 0).into(), pair.get(1).cloned().unwrap_or_else(|| Value::text(""))));
        Value::map(pairs.collect())
    }),
    Function::pure("sprig_dig", Arity::at_least(3), |arguments| {
        let [keys @ .., default, root] = arguments else { return Err("takes keys, a default and a map".to_owned()) };
        let mut value = root;
        for key in keys {
            let Value::Map(map) = value else { return Err(format!("cannot look into {}", value.kind())) };
            match map.entries.get(text(std::slice::from_ref(key), 0).as_str()) {
                Some(inner) => value = inner,
                None => return Ok(default.clone()),
            }
        }
        Ok(value.clone())
    }),
    Function::pure("sprig_get", Arity::exactly(2), |arguments| {
        Ok(map(arguments, 0)?.entries.get(text(arguments, 1).as_str()).cloned().unwrap_or_else(|| Value::text("")))
    })
    .constant(),
    Function::pure("sprig_hasKey", Arity::exactly(2), |arguments| {
        Ok(map(arguments, 0)?.entries.contains_key(text(arguments, 1).as_str()).into())
    })
    .constant(),
    Function::pure("sprig_keys", Arity::at_least(1), |arguments| {
        let maps = (0..arguments.len()).map(|index| map(arguments, index)).collect::<Result<Vec<_>, _>>()?;
        Value::texts(maps.into_iter().flat_map(|map| map.entries.keys().cloned()))
    }),
    Function::pure("sprig_merge", Arity::at_least(1), |arguments| merged(arguments, false)),
    Function::pure("sprig_mergeOverwrite", Arity::at_least(1), |arguments| merged(arguments, true)),
    Function::pure("sprig_omit", Arity::at_least(1), |arguments| selected(arguments, false)),
    Function::pure("sprig_pick", Arity::at_least(1), |arguments| selected(arguments, true)),
    Function::pure("sprig_pluck", Arity::at_least(1), |arguments| {
        let maps = (1..arguments.len()).map(|index| map(arguments, index)).collect::<Result<Vec<_>, _>>()?;
        let key = text(arguments, 0);
        Value::list(maps.into_iter().filter_map(|map| map.entries.get(key.as_str()).cloned()).collect())
    }),
    Function::pure("sprig_values", Arity::exactly(1), |arguments| Value::list(map(arguments, 0)?.entries.values().cloned().collect())),
];

fn selected(arguments: &[Value], listed: bool) -> Outcome {
    let names: Vec<String> = (1..arguments.len()).map(|index| text(arguments, index)).collect();
    let entries = map(arguments, 0)?.entries.iter().filter(|(key, _)| names.iter().any(|name| **name == ***key) == listed);
    Value::map(entries.map(|(key, value)| (key.clone(), value.clone())).collect())
}

/// Merges maps. Earlier maps take precedence, unless `overwrites` is set. Empty values count as missing.
fn merged(arguments: &[Value], overwrites: bool) -> Outcome {
    let mut merged = map(arguments, 0)?.entries.clone();
    for index in 1..arguments.len() {
        merge(&mut merged, map(arguments, index)?, overwrites)?;
    }
    Value::map(merged)
}

fn merge(target: &mut Entries, source: &Map, overwrites: bool) -> Result<(), String> {
    for (key, value) in &source.entries {
        let value = match (target.get(key), value) {
            (Some(Value::Map(present)), Value::Map(source)) => {
                let mut inner = present.entries.clone();
                merge(&mut inner, source, overwrites)?;
                Value::map(inner)?
            }
            (Some(present), _) if present.is_true() && !overwrites => continue,
            _ => value.clone(),
        };
        target.insert(key.clone(), value);
    }
    Ok(())
}
