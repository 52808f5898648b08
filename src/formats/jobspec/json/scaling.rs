//! The short form of a scaling policy. Its attributes are stored as keys of the policy.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::passthrough::to_config;
use pannier_model::ConfigValue;

pub const KEYS: [&str; 3] = ["target_cpu", "target_memory", "target_requests"];

pub fn policy(policy: Option<Json>, targets: [Option<f64>; 3]) -> ConfigValue {
    let mut policy = policy.map(to_config).unwrap_or_default();
    for (key, target) in KEYS.into_iter().zip(targets) {
        let Some(target) = target else { continue };
        let mut map = if let ConfigValue::Map(map) = policy { map } else { BTreeMap::new() };
        map.insert(key.to_owned(), if target.fract() == 0.0 { ConfigValue::Int(target as i64) } else { ConfigValue::Float(target) });
        policy = ConfigValue::Map(map);
    }
    policy
}
