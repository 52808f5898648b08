//! The values of a `config` that give a task the rights of its node. A node allows them with `allow_privileged`, and a token needs the
//! privilege `privileged` for them.

use crate::ConfigValue;

/// Each key with its value, or with an item of its list.
const PRIVILEGED_VALUES: [(&str, &str); 5] =
    [("privileged", "true"), ("ipc_mode", "host"), ("pid_mode", "host"), ("uts_mode", "host"), ("security_opt", "systempaths=unconfined")];

/// The first key that has such a value.
pub fn privileged_key(config: &ConfigValue) -> Option<&'static str> {
    let found = PRIVILEGED_VALUES.iter().find(|(key, word)| config.blocks(key).iter().any(|value| is_word(value, word)));
    found.map(|(key, _)| *key)
}

/// The keys that have such a value, or may have one when the node has resolved their references.
pub fn possibly_privileged_keys(config: &ConfigValue) -> impl Iterator<Item = &'static str> {
    let found = PRIVILEGED_VALUES.iter().filter(|(key, word)| config.blocks(key).iter().any(|value| may_be_word(value, word)));
    found.map(|(key, _)| *key)
}

fn is_word(value: &ConfigValue, word: &str) -> bool {
    match value {
        ConfigValue::Bool(value) => value.to_string() == word,
        // Docker also accepts a colon between the name of an option and its value.
        ConfigValue::String(text) => text.replacen(':', "=", 1) == word,
        _ => false,
    }
}

fn may_be_word(value: &ConfigValue, word: &str) -> bool {
    is_word(value, word) || value.as_str().is_some_and(|text| text.contains("${"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(key: &str, value: ConfigValue) -> ConfigValue {
        ConfigValue::Map([(key.to_owned(), value)].into())
    }

    fn text(text: &str) -> ConfigValue {
        ConfigValue::String(text.to_owned())
    }

    #[test]
    fn each_spelling_of_a_privileged_value_is_found() {
        let options = ConfigValue::List(vec![text("no-new-privileges"), text("systempaths:unconfined")]);
        for (key, value) in
            [("privileged", ConfigValue::Bool(true)), ("privileged", text("true")), ("pid_mode", text("host")), ("security_opt", options)]
        {
            let config = config(key, value);
            assert_eq!(privileged_key(&config), Some(key));
            assert!(possibly_privileged_keys(&config).eq([key]));
        }
    }

    #[test]
    fn other_values_are_not_privileged() {
        for config in [config("privileged", ConfigValue::Bool(false)), config("pid_mode", text("private")), config("image", text("host"))] {
            assert_eq!(privileged_key(&config), None);
            assert_eq!(possibly_privileged_keys(&config).next(), None);
        }
    }

    #[test]
    fn a_reference_may_become_any_value() {
        let config = config("ipc_mode", text("${meta.mode}"));
        assert_eq!(privileged_key(&config), None);
        assert!(possibly_privileged_keys(&config).eq(["ipc_mode"]));
    }
}
