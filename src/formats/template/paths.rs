//! Maps the paths of `key` and `secret` to variables.

use std::collections::BTreeMap;

use crate::Secret;

/// Keys are items of the variables below this path: `app/level` is the item `level` of `kv/app`.
pub const KEYS: &str = "kv";

/// The path of the variables that contain the keys with this prefix.
pub fn variables_of_keys(prefix: &str) -> String {
    let prefix = prefix.trim_matches('/');
    if prefix.is_empty() { KEYS.to_owned() } else { format!("{KEYS}/{prefix}") }
}

/// The variable and the item of a key.
pub fn variable_of_key(key: &str) -> (String, &str) {
    let (directory, item) = key.rsplit_once('/').unwrap_or(("", key));
    (variables_of_keys(directory), item)
}

/// The variable of a secret. Paths for version 2 of Vault's key-value store have `data` after the mount name; it is not a part of the
/// secret's path.
pub fn variable_of_secret(path: &str) -> String {
    let path = path.trim_matches('/');
    match path.split_once('/') {
        Some((mount, rest)) => format!("{mount}/{}", rest.strip_prefix("data/").unwrap_or(rest)),
        None => path.to_owned(),
    }
}

/// Converts a variable's items to a secret that has the formats of both versions of Vault's key-value store.
pub fn secret(items: &BTreeMap<String, String>) -> Secret {
    let items: serde_json::Map<String, serde_json::Value> = items.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect();
    let mut data = items.clone();
    data.entry("data").or_insert(items.into());
    Secret { data, ..Secret::default() }
}

/// The error for a missing item, if the variable is that of a site. The command keeps the other items.
pub fn missing_site_item(namespace: &str, path: &str, item: &str) -> Option<String> {
    path.starts_with("nomad/sites/").then(|| missing_site_items(namespace, path, &[item]))
}

/// The error for items that the variable of a site lacks.
pub fn missing_site_items(namespace: &str, path: &str, items: &[&str]) -> String {
    let names = items.join(", ");
    let values: Vec<String> = items.iter().map(|item| format!("{item}=VALUE")).collect();
    format!("this site has no value for {names}: run `pannier var put -merge -namespace {namespace} {path} {}`", values.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_to_variables() {
        assert_eq!(variable_of_key("/app/web/level"), ("kv/app/web".to_owned(), "level"));
        assert_eq!(variable_of_key("level"), ("kv".to_owned(), "level"));
        assert_eq!(variables_of_keys("app/"), "kv/app");
        assert_eq!(
            (variable_of_secret("secret/data/db"), variable_of_secret("secret/db")),
            ("secret/db".to_owned(), "secret/db".to_owned())
        );
    }
}
