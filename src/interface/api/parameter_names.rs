//! The names of query parameters. Unknown ones, such as misspelt names, cause a warning.

use super::query::Query;
use super::routes::Route;
use pannier_util::suggest::did_you_mean;

/// Groups of parameters in the list of routes.
const GROUPS: &[(&str, &[&str])] = &[
    ("blocking", &["index", "wait", "stale", "consistent"]),
    ("list", &["prefix", "filter", "per_page", "next_token", "reverse", "sort"]),
    ("locks", &["lock-acquire", "lock-release", "lock-renew"]),
];

/// Nomad's clients send these with every request.
const COMMON: [&str; 8] = ["region", "namespace", "pretty", "stale", "consistent", "index", "wait", "idempotency_token"];

/// Replaces the groups in a route's parameters by their members.
pub fn expanded(names: &[&'static str]) -> impl Iterator<Item = &'static str> {
    names.iter().flat_map(|name| match GROUPS.iter().find(|(group, _)| group == name) {
        Some((_, members)) => members.to_vec(),
        None => vec![*name],
    })
}

/// A sentence for each unknown parameter.
pub fn unknown(route: &Route, query: &Query) -> Vec<String> {
    let known = || expanded(route.parameters).chain(COMMON);
    let odd = query.names().filter(|name| !known().any(|known| known == *name));
    odd.map(|name| {
        let help = did_you_mean(name, known()).map_or_else(String::new, |help| format!("; {help}"));
        format!("there is no parameter `{name}` here{help}")
    })
    .collect()
}
