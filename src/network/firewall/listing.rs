//! Parses the output of `nft -j`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Published;
use super::ruleset::{self, CHAINS, MAPS};

/// Whether our table has the expected number of rules in each chain, and exactly the elements for `ports`. The text of the rules is not
/// compared, because it differs between versions of nft.
pub(super) fn matches(listing: &str, rules: &[(&'static str, String)], ports: &[Published]) -> bool {
    let objects = objects(listing);
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for rule in objects.iter().filter_map(|object| object.get("rule")) {
        *counts.entry(rule["chain"].as_str().unwrap_or_default()).or_default() += 1;
    }
    let rules_are_there = CHAINS.iter().all(|chain| {
        let expected = rules.iter().filter(|(of, _)| of == chain).count();
        counts.get(chain).copied().unwrap_or_default() == expected
    });
    let maps: Vec<&Value> = objects.iter().filter_map(|object| object.get("map")).collect();
    let found: BTreeSet<String> = maps.iter().flat_map(|map| elements(map)).collect();
    let expected: BTreeSet<String> = ports.iter().flat_map(ruleset::elements_of).map(|(map, element)| format!("{map} {element}")).collect();
    let all_maps = MAPS.iter().all(|name| maps.iter().any(|map| map["name"] == *name));
    rules_are_there && all_maps && found == expected
}

/// Whether the listing has any rule in `chain`.
pub(super) fn has_rules(listing: &str, chain: &str) -> bool {
    objects(listing).iter().any(|object| object["rule"]["chain"] == chain)
}

pub(super) fn objects(listing: &str) -> Vec<Value> {
    let parsed: Option<Value> = serde_json::from_str(listing).ok();
    parsed.and_then(|mut listing| listing["nftables"].as_array_mut().map(std::mem::take)).unwrap_or_default()
}

/// The elements of a map in the format of [`ruleset::elements_of`], each after the map's name.
fn elements(map: &Value) -> Vec<String> {
    let part = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let joined = |value: &Value| value["concat"].as_array().into_iter().flatten().map(part).collect::<Vec<_>>().join(" . ");
    let name = map["name"].as_str().unwrap_or_default();
    let elements = map["elem"].as_array().into_iter().flatten();
    elements.map(|element| format!("{name} {} : {}", joined(&element[0]), joined(&element[1]))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::PortMapping;

    const LISTING: &str = r#"{"nftables": [{"metainfo": {"version": "1.0.6"}}, {"table": {"family": "inet", "name": "pannier"}},
        {"map": {"name": "ports4", "elem": [[{"concat": ["tcp", 80]}, {"concat": ["10.0.0.2", 8080]}], [{"concat": ["udp", 80]}, {"concat": ["10.0.0.2", 8080]}]]}},
        {"map": {"name": "ports4_at"}}, {"map": {"name": "ports6"}}, {"map": {"name": "ports6_at"}},
        {"chain": {"family": "inet", "table": "pannier", "name": "forward", "hook": "forward", "policy": "accept"}},
        {"rule": {"chain": "forward", "expr": []}}, {"rule": {"chain": "admin", "expr": []}}]}"#;

    #[test]
    fn a_listing_is_compared() {
        let rules = [("forward", String::new())];
        let port =
            |host_port| Published { mapping: PortMapping { host_ip: None, host_port, port: 8080 }, address: "10.0.0.2".parse().unwrap() };
        assert!(matches(LISTING, &rules, &[port(80)]));
        assert!(!matches(LISTING, &rules, &[]), "one port too many");
        assert!(!matches(LISTING, &rules, &[port(80), port(81)]), "a port is missing");
        assert!(!matches(LISTING, &[rules[0].clone(), ("output", String::new())], &[port(80)]), "a rule is missing");
        assert!(!matches("", &rules, &[]));
    }
}
