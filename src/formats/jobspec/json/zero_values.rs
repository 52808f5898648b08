//! Go's clients add a zero value for each field that a block does not have. In blocks that are stored as written, that would count as a
//! change, and replace allocations.

use super::passthrough::{Other, is_unset, to_json};
use pannier_model::{ConfigValue, Job};

/// Fields whose keys the user chooses, or whose zero differs from their default.
const EXACT: [&str; 8] = ["Args", "Config", "Env", "ExtraClaims", "Meta", "Policy", "Min", "Max"];

/// Gives `job` those stored blocks of `current` that differ from its own only by zero values.
pub fn keep_equivalent_blocks(job: &mut Job, current: &Job) {
    keep(&mut job.other, &current.other);
    for group in job.groups.iter_mut() {
        let Some(current) = current.group(&group.name) else { continue };
        keep(&mut group.other, &current.other);
        for task in &mut group.tasks {
            if let Some(current) = current.tasks.iter().find(|other| other.name == task.name) {
                keep(&mut task.other, &current.other);
            }
        }
    }
}

fn keep(blocks: &mut Other, current: &Other) {
    for (key, block) in blocks {
        if let Some(stored) = current.get(key).filter(|stored| are_equivalent(block, stored)) {
            block.clone_from(stored);
        }
    }
}

fn are_equivalent(one: &ConfigValue, other: &ConfigValue) -> bool {
    use ConfigValue::{Int, List, Map, Null};
    match (one, other) {
        (List(one), List(other)) => one.len() == other.len() && one.iter().zip(other).all(|(one, other)| are_equivalent(one, other)),
        (Map(one), Map(other)) => one.keys().chain(other.keys().filter(|name| !one.contains_key(*name))).all(|name| {
            let values = [one, other].map(|fields| fields.get(name).unwrap_or(&Null));
            let is_exact = EXACT.contains(&name.as_str()) && values.iter().any(|value| matches!(value, Map(_) | Int(_)));
            if is_exact { values[0] == values[1] } else { are_equivalent(values[0], values[1]) }
        }),
        // An empty block, such as `sidecar_service {}`, asks for something.
        (Null, value) | (value, Null) => !matches!(value, Map(_)) && is_unset(&to_json(value)),
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::passthrough::to_config;
    use super::*;

    #[test]
    fn only_zero_values_without_a_meaning_are_ignored() {
        for (one, other, expected) in [
            (json!([{"File": true}]), json!([{"File": true, "Env": false, "TTL": 0, "Name": "", "Args": null}]), true),
            (json!({"File": true}), json!({}), false),
            (json!({"SidecarService": {"Port": ""}}), json!({}), false),
            (json!({"Env": {"A": ""}}), json!({"Env": {}}), false),
            (json!({"Min": 0}), json!({}), false),
        ] {
            assert_eq!(are_equivalent(&to_config(one.clone()), &to_config(other)), expected, "{one}");
        }
    }
}
