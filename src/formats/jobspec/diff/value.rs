//! Compares JSON values: fields, objects and lists.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value as Json};

use super::{DiffType, FieldDiff, ObjectDiff, Pair};

type Object = Map<String, Json>;

/// Returns the changed fields and objects of a part, ordered by name.
pub fn parts(old: Option<&Object>, new: Option<&Object>, skipped: &BTreeSet<&str>) -> (Vec<FieldDiff>, Vec<ObjectDiff>) {
    let mut fields = Vec::new();
    let mut objects = Vec::new();
    let names: BTreeSet<&String> =
        old.into_iter().chain(new).flat_map(Object::keys).filter(|name| !skipped.contains(name.as_str())).collect();
    for name in names {
        let before = old.and_then(|object| object.get(name)).unwrap_or(&Json::Null);
        let after = new.and_then(|object| object.get(name)).unwrap_or(&Json::Null);
        if before == after {
            continue;
        }
        match (before, after) {
            // Each entry is shown as a field: `Env[KEY]`.
            _ if matches!(name.as_str(), "Meta" | "Env") => flat_fields(name, before, after, &mut fields),
            _ if name == "Config" => objects.extend(config(before, after)),
            (Json::Array(_), _) | (_, Json::Array(_)) => list(name, items(before), items(after), &mut objects),
            (Json::Object(_), _) | (_, Json::Object(_)) => objects.extend(object(name, before.as_object(), after.as_object())),
            _ => fields.extend(field(name, &text(before), &text(after))),
        }
    }
    (fields, objects)
}

fn items(value: &Json) -> &[Json] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn object(name: &str, old: Option<&Object>, new: Option<&Object>) -> Option<ObjectDiff> {
    let (fields, objects) = parts(old, new, &BTreeSet::new());
    let changed = !fields.is_empty() || !objects.is_empty();
    let kind = DiffType::of(old.is_some(), new.is_some(), changed);
    (kind != DiffType::None).then(|| ObjectDiff { r#type: kind, name: name.to_owned(), fields, objects })
}

fn field(name: &str, old: &str, new: &str) -> Option<FieldDiff> {
    let kind = match (old.is_empty(), new.is_empty()) {
        (true, true) => return None,
        (true, false) => DiffType::Added,
        (false, true) => DiffType::Deleted,
        (false, false) if old == new => return None,
        (false, false) => DiffType::Edited,
    };
    Some(FieldDiff { r#type: kind, name: name.to_owned(), old: old.to_owned(), new: new.to_owned(), annotations: Vec::new() })
}

fn text(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Compares two lists. A list of plain values becomes one object with a field for each added or removed value. A list of objects results in
/// one object per element.
fn list(name: &str, old: &[Json], new: &[Json], objects: &mut Vec<ObjectDiff>) {
    // These blocks have no name. An edited one is found by its position.
    if name == "Ingresses" && old.len() == new.len() {
        return objects
            .extend(old.iter().zip(new).filter_map(|(before, after)| object(singular(name), before.as_object(), after.as_object())));
    }
    if old.iter().chain(new).all(Json::is_object) {
        for (before, after) in paired(old, new) {
            objects.extend(object(singular(name), before, after));
        }
        return;
    }
    let (before, after): (Vec<String>, Vec<String>) = (old.iter().map(text).collect(), new.iter().map(text).collect());
    let (known, wanted): (BTreeSet<&String>, BTreeSet<&String>) = (before.iter().collect(), after.iter().collect());
    let gone = before.iter().filter(|item| !wanted.contains(item)).filter_map(|item| field(name, item, ""));
    let come = after.iter().filter(|item| !known.contains(item)).filter_map(|item| field(name, "", item));
    let mut fields: Vec<FieldDiff> = gone.chain(come).collect();
    if fields.is_empty() {
        // The values are the same, but in another order.
        fields.extend(field(name, &before.join(","), &after.join(",")));
    }
    let kind = DiffType::of(!old.is_empty(), !new.is_empty(), true);
    objects.push(ObjectDiff { r#type: kind, name: name.to_owned(), fields, objects: Vec::new() });
}

/// Pairs the objects of two lists: by name if they have one, else equal ones. The result is ordered by name, followed by objects without a
/// name in their original order.
pub fn paired<'a>(old: &'a [Json], new: &'a [Json]) -> Vec<Pair<'a>> {
    let mut rest: Vec<Option<&Object>> = new.iter().map(Json::as_object).collect();
    // Indexes by content and by name. Positions are in reverse order, so that `pop` returns the first one.
    let mut equal: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    let mut namesakes: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, after) in new.iter().enumerate().rev() {
        equal.entry(after.to_string()).or_default().push(at);
        if let Some(key) = after.as_object().and_then(key) {
            namesakes.entry(key).or_default().push(at);
        }
    }
    let mut named: BTreeMap<&str, Pair<'a>> = BTreeMap::new();
    let mut pairs: Vec<Pair<'a>> = Vec::new();
    let mut take = |from: Option<&mut Vec<usize>>| {
        let from = from?;
        std::iter::from_fn(|| from.pop()).find_map(|at| rest[at].take())
    };
    let before = old.iter().filter_map(|item| Some((item.to_string(), item.as_object()?)));
    // Equal objects are paired first, so that an object with the same name does not take the partner of an unchanged one.
    let unchanged: Vec<_> = before.map(|(text, before)| (before, take(equal.get_mut(&text)))).collect();
    let partners: Vec<_> =
        unchanged.into_iter().map(|(before, same)| (before, same.or_else(|| take(namesakes.get_mut(key(before)?))))).collect();
    for (before, partner) in partners {
        let pair = (Some(before), partner);
        match key(before) {
            Some(key) if !named.contains_key(key) => {
                named.insert(key, pair);
            }
            _ => pairs.push(pair),
        }
    }
    for after in rest.into_iter().flatten() {
        match key(after) {
            Some(key) if !named.contains_key(key) => {
                named.insert(key, (None, Some(after)));
            }
            _ => pairs.push((None, Some(after))),
        }
    }
    named.into_values().chain(pairs).collect()
}

/// The field that identifies an element of a list.
fn key(object: &Object) -> Option<&str> {
    let found = ["Name", "Label", "DestPath", "Volume"].iter().find_map(|name| object.get(*name)).and_then(Json::as_str);
    found.filter(|key| !key.is_empty())
}

/// The name of an element: the list `Constraints` contains a `Constraint`.
fn singular(name: &str) -> &str {
    match name {
        "Affinities" => "Affinity",
        "Identities" => "Identity",
        "Ingresses" => "Ingress",
        "ScalingPolicies" => "ScalingPolicy",
        "ReservedPorts" => "Static Port",
        "DynamicPorts" => "Dynamic Port",
        other => other.strip_suffix('s').unwrap_or(other),
    }
}

/// Compares the configuration of a driver. All changes are in one object.
fn config(old: &Json, new: &Json) -> Option<ObjectDiff> {
    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    flatten("", old, &mut before);
    flatten("", new, &mut after);
    let mut fields = Vec::new();
    changes(&before, &after, &mut fields);
    let kind = DiffType::of(!before.is_empty(), !after.is_empty(), true);
    (!fields.is_empty()).then(|| ObjectDiff { r#type: kind, name: "Config".to_owned(), fields, objects: Vec::new() })
}

fn flat_fields(name: &str, old: &Json, new: &Json, fields: &mut Vec<FieldDiff>) {
    let entries = |value: &Json| -> BTreeMap<String, String> {
        value.as_object().into_iter().flatten().map(|(key, item)| (format!("{name}[{key}]"), text(item))).collect()
    };
    changes(&entries(old), &entries(new), fields);
}

fn changes(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>, fields: &mut Vec<FieldDiff>) {
    let names: BTreeMap<String, String> = old.keys().chain(new.keys()).map(|name| (sort_key(name), name.clone())).collect();
    let value = |map: &BTreeMap<String, String>, name: &str| map.get(name).cloned().unwrap_or_default();
    fields.extend(names.values().filter_map(|name| field(name, &value(old, name), &value(new, name))));
}

/// Sorts `args[2]` before `args[10]`. The name at its end keeps `Env[1]` and `Env[01]` apart.
fn sort_key(name: &str) -> String {
    let pad = |part: &str| match part.split_once(']') {
        Some((index, rest)) if index.parse::<u32>().is_ok() => format!("{index:0>10}]{rest}"),
        _ => part.to_owned(),
    };
    format!("{}\0{name}", name.split('[').map(pad).collect::<Vec<_>>().join("["))
}

/// Flattens a value. Keys are paths such as `args[0]` and `mount[0].target`.
fn flatten(path: &str, value: &Json, into: &mut BTreeMap<String, String>) {
    match value {
        Json::Object(items) => {
            for (key, item) in items {
                let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                flatten(&inner, item, into);
            }
        }
        Json::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                flatten(&format!("{path}[{index}]"), item, into);
            }
        }
        Json::Null => {}
        plain => {
            into.insert(path.to_owned(), text(plain));
        }
    }
}
