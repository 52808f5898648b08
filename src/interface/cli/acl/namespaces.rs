//! Warns of rules for a namespace that does not exist. They are valid, because it can be created later, but usually a typing mistake.

use crate::output::note;
use pannier_client::{Client, Rows};
use pannier_config::ConfigText;
use pannier_util::suggest::did_you_mean;
use pannier_wire::types::namespace::Namespace;

/// The labels of the `namespace` rules of a policy.
pub fn named_in(rules: &str) -> Vec<String> {
    let policy = ConfigText::read(rules, "policy").and_then(|text| text.value()).unwrap_or_default();
    policy["namespace"].as_object().map(|labels| labels.keys().cloned().collect()).unwrap_or_default()
}

/// Patterns are not checked. The change has been made, so a failed request is no error.
pub async fn warn_of_unknown(client: &Client, names: &[String]) {
    let Ok(page) = client.list_objects::<Namespace>(Rows::default()).await else { return };
    let known = || page.value.iter().map(|namespace| namespace.name.as_str());
    for name in names.iter().filter(|name| !name.contains('*') && !known().any(|known| known == name.as_str())) {
        let help = did_you_mean(name, known()).unwrap_or_else(|| format!("`pannier namespace apply {name}` creates it"));
        note(&format!("Warning: there is no namespace {name:?}, so the rules for it have no effect yet; {help}"));
    }
}
