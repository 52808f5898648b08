//! Keeps secrets out of plans, which end up in the logs of pipelines, in pull requests and in the status of sources.

use serde_json::Value;

use pannier_compose::{is_secret_name, spelled_password};

pub const HIDDEN: &str = "(hidden)";
/// A shorter value would match by chance.
const MIN_LENGTH: usize = 4;

/// The values of the variables that are sensitive, or whose names suggest it.
#[derive(Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    pub(crate) fn add(&mut self, name: &str, value: &str, is_sensitive: bool) {
        if (is_sensitive || is_secret_name(name)) && value.len() >= MIN_LENGTH && !self.0.iter().any(|known| known == value) {
            self.0.push(value.to_owned());
        }
    }

    pub(crate) fn hide_in_text(&self, text: &mut String) {
        for secret in &self.0 {
            *text = text.replace(secret.as_str(), HIDDEN);
        }
        if let Some(range) = spelled_password(text) {
            text.replace_range(range, HIDDEN);
        }
    }

    /// Hides the values that are, or look like, secrets.
    pub(crate) fn hide_in_diff(&self, diff: &mut Value) {
        hide_fields(diff, &|name, value| {
            is_secret_name(name.trim_end_matches(']')) && name != "SecretsMB" && !matches!(value, "true" | "false")
                || spelled_password(value).is_some()
                || value.contains("PRIVATE KEY-----")
                || value.lines().any(is_secret_setting)
                || self.0.iter().any(|secret| value.contains(secret.as_str()))
        });
    }
}

/// Also hides the values in which a secret cannot be recognised: those of the environment, of arguments and of templates.
pub fn hide_free_text(diff: &mut Value) {
    hide_fields(diff, &|name, _| ["Env[", "args", "Args", "entrypoint", "EmbeddedTmpl"].iter().any(|start| name.starts_with(start)));
}

/// Such as `password: x`, but not `password: {{ .x }}`.
fn is_secret_setting(line: &str) -> bool {
    let Some((name, value)) = line.trim().split_once([':', '=', ' ']) else { return false };
    let value = value.trim_matches([' ', '=', '"', '\'', ',']);
    is_secret_name(name) && !value.is_empty() && !value.starts_with(['$', '{'])
}

/// Hides the old and the new value of each field for which `is_secret` holds with one of them.
fn hide_fields(diff: &mut Value, is_secret: &dyn Fn(&str, &str) -> bool) {
    match diff {
        Value::Array(items) => {
            // The argument after a flag such as `--password`.
            let mut follows_flag = false;
            for item in items {
                let name = item["Name"].as_str().unwrap_or_default();
                let values = ["Old", "New"].map(|side| item[side].as_str().unwrap_or_default());
                let is_hidden = follows_flag || values.iter().any(|value| !value.is_empty() && is_secret(name, value));
                follows_flag = values.iter().any(|value| value.starts_with('-') && !value.contains('=') && is_secret_name(value));
                for side in ["Old", "New"] {
                    if is_hidden && let Some(value) = item.get_mut(side).filter(|value| value.as_str() != Some("")) {
                        *value = HIDDEN.into();
                    }
                }
                hide_fields(item, is_secret);
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(|value| hide_fields(value, is_secret)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secret_values_are_hidden_on_both_sides() {
        let mut secrets = Secrets::default();
        secrets.add("licence", "abcd-1234", true);
        secrets.add("image", "web:1", false);
        let fields = [
            ("Env[DB_PASSWORD]", "x", true),
            ("Env[DB_PASSWORD_FILE]", "/run/x", false),
            ("Env[URL]", "postgres://me:pw@db/shop", true),
            ("Meta[note]", "has abcd-1234 in it", true),
            ("image", "web:1", false),
            ("SecretsMB", "0", false),
            ("EmbeddedTmpl", "port = 1\npassword = \"x\"\n", true),
            ("EmbeddedTmpl", "port = 1\npassword = \"{{ .x }}\"\n", false),
            ("args[0]", "--token", false),
            ("args[1]", "x", true),
        ];
        let list: Vec<Value> = fields.iter().map(|(name, new, _)| json!({"Name": name, "Old": "former", "New": new})).collect();
        let mut diff = json!({"TaskGroups": [{"Name": "token", "Fields": list}]});
        secrets.hide_in_diff(&mut diff);
        for ((name, new, is_hidden), field) in fields.iter().zip(diff["TaskGroups"][0]["Fields"].as_array().unwrap()) {
            let expected = if *is_hidden { [HIDDEN, HIDDEN] } else { ["former", *new] };
            assert_eq!(["Old", "New"].map(|side| field[side].as_str().unwrap()), expected, "{name}");
        }
    }
}
