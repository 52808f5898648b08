//! Rules for stanzas that are stored as plain values (see `json::passthrough`). Mistakes are reported even if pannier does not support the
//! stanza.

use std::collections::BTreeSet;

use super::Rules;
use crate::json::passthrough::Other;
use pannier_model::service::{Service, ServiceProvider};
use pannier_model::{ConfigValue, Job, MebiBytes, Task};

/// The maximum length of a job's description in user interfaces, in characters.
const MAX_DESCRIPTION_LENGTH: usize = 1_000;

pub fn job(rules: &mut Rules<'_>, job: &Job) {
    let Some(ui) = job.other.get("UI") else { return };
    let length = text(ui, "Description").chars().count();
    rules.reject_if(length > MAX_DESCRIPTION_LENGTH, "ui.description", || {
        format!("has {length} characters, more than the {MAX_DESCRIPTION_LENGTH} allowed")
    });
    for (index, link) in items(ui.get("Links")).enumerate() {
        let mut at = rules.inside(&format!("ui.link[{index}]"));
        at.reject_if(text(link, "Label").is_empty(), "label", || "is required".to_owned());
        at.reject_if(text(link, "URL").is_empty(), "url", || "is required".to_owned());
    }
}

/// Rejects features of a service that need Consul. `other`: the stored values of the group or task.
pub fn service(rules: &mut Rules<'_>, index: usize, service: &Service, other: &Other) {
    if let Some(connect) = other.get(format!("Services[{index}].Connect").as_str()) {
        without_mesh(&mut rules.inside(&format!("service[{index}].connect")), connect);
    }
    if service.provider != ServiceProvider::Nomad {
        return;
    }
    const OF_CONSUL: &str = "is for services of the provider \"consul\"";
    let has = |part: &str| other.contains_key(format!("Services[{index}].{part}").as_str());
    let mut at = rules.inside(&format!("service[{index}]"));
    at.reject_if(has("Connect"), "connect", || OF_CONSUL.to_owned());
    at.reject_if(!service.canary_meta.is_empty(), "canary_meta", || OF_CONSUL.to_owned());
    at.reject_if(has("EnableTagOverride"), "enable_tag_override", || OF_CONSUL.to_owned());
    for position in 0..service.checks.len() {
        let mut here = at.inside(&format!("check[{position}]"));
        for (field, name) in [
            ("SuccessBeforePassing", "success_before_passing"),
            ("FailuresBeforeCritical", "failures_before_critical"),
            ("FailuresBeforeWarning", "failures_before_warning"),
            ("Expose", "expose"),
        ] {
            here.reject_if(has(&format!("Checks[{position}].{field}")), name, || OF_CONSUL.to_owned());
        }
    }
}

/// Rejects features that need a service mesh instead of plain proxies.
fn without_mesh(at: &mut Rules<'_>, connect: &ConfigValue) {
    const NO_MESH: &str = "there is no service mesh";
    let is_set = |value: Option<&ConfigValue>| value.is_some_and(|value| !matches!(value, ConfigValue::Null | ConfigValue::Bool(false)));
    at.reject_if(is_set(connect.get("Gateway")), "gateway", || format!("{NO_MESH} that it could lead into or out of"));
    at.reject_if(is_set(connect.get("Native")), "native", || format!("{NO_MESH} that gives the task certificates"));
}

pub fn task(rules: &mut Rules<'_>, task: &Task) {
    if let Some(vault) = task.other.get("Vault") {
        change_mode(&mut rules.inside("vault"), vault);
    }
    let mut names = BTreeSet::new();
    for (index, identity) in items(task.other.get("Identities")).enumerate() {
        let mut at = rules.inside(&format!("identity[{index}]"));
        let name = text(identity, "Name");
        at.reject_if(!names.insert(name), "name", || format!("there are two identities named {name:?}"));
        change_mode(&mut at, identity);
    }
    named(rules, task, "Secrets", "secret", &|c| c.is_ascii_alphanumeric() || c == '_', "letters, digits and `_`");
    named(rules, task, "Actions", "action", &|c| !c.is_whitespace() && c != '\0', "anything but spaces");
    secrets(rules, task);
    for index in 0..task.templates.len() {
        for (field, name) in [("Uid", "uid"), ("Gid", "gid")] {
            // Nomad's clients send -1 for an unset id.
            let is_id =
                matches!(task.other.get(format!("Templates[{index}].{field}").as_str()), None | Some(ConfigValue::Int(-1..0xffff_ffff)));
            rules.reject_if(!is_id, &format!("template[{index}].{name}"), || "must be a number from 0 to 4294967294".to_owned());
        }
    }
    for device in &task.resources.numa.devices {
        let is_asked = task.resources.devices.iter().any(|asked| asked.name == *device);
        rules.reject_if(!is_asked, "resources.numa.devices", || format!("the task asks for no device {device:?}"));
    }
    if let Some(ConfigValue::Int(secrets)) = task.other.get("Resources.SecretsMB") {
        let secrets = MebiBytes(u64::try_from(*secrets).unwrap_or(0));
        rules.reject_if(secrets > task.resources.memory, "resources.secrets", || {
            format!("{secrets} is more than memory {}", task.resources.memory)
        });
    }
}

fn secrets(rules: &mut Rules<'_>, task: &Task) {
    let mut names = BTreeSet::new();
    for secret in items(task.other.get("Secrets")) {
        let name = text(secret, "Name");
        let path = format!("secret[{name}]");
        rules.reject_if(!names.insert(name), &path, || format!("there are two secrets named {name:?}"));
        let mut at = rules.inside(&path);
        at.reject_if(text(secret, "Path").is_empty(), "path", || "is required".to_owned());
        match text(secret, "Provider") {
            "" => at.refuse("provider", "is required".to_owned()),
            other => at.warn_if(!matches!(other, "nomad" | "vault"), "provider", || {
                format!("there is no provider {other:?}, so the task will not start; use \"nomad\" or \"vault\"")
            }),
        }
        let has_env = matches!(secret.get("Env"), Some(ConfigValue::Map(env)) if !env.is_empty());
        at.warn_if(has_env, "env", || "has no effect: it is for plugins".to_owned());
    }
    let in_env = task.env.iter().map(|(name, value)| (format!("env.{name}"), &**value));
    for (place, value) in in_env.chain(task.config.texts("args").map(|value| ("config.args".to_owned(), value))) {
        let used = value.split("${secret.").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.split_once(['.', '['])?.0));
        for name in used {
            rules.warn_if(!names.contains(name), &place, || {
                format!("the task has no `secret {name:?}` block, so the reference stays as it is")
            });
        }
    }
}

fn change_mode(at: &mut Rules<'_>, stanza: &ConfigValue) {
    let needs_signal = text(stanza, "ChangeMode") == "signal" && text(stanza, "ChangeSignal").is_empty();
    at.reject_if(needs_signal, "change_signal", || "is required by change_mode \"signal\"".to_owned());
}

fn named(rules: &mut Rules<'_>, task: &Task, field: &str, name: &str, allowed: &dyn Fn(char) -> bool, words: &str) {
    for item in items(task.other.get(field)) {
        let label = text(item, "Name");
        let is_name = !label.is_empty() && label.len() <= 128 && label.chars().all(allowed);
        rules.reject_if(!is_name, &format!("{name}[{label}]"), || format!("{label:?} is not a name: {words}, at most 128"));
    }
}

fn text<'a>(value: &'a ConfigValue, key: &str) -> &'a str {
    value.get(key).and_then(ConfigValue::as_str).unwrap_or_default()
}

fn items(value: Option<&ConfigValue>) -> impl Iterator<Item = &ConfigValue> {
    match value {
        Some(ConfigValue::List(items)) => items.as_slice(),
        _ => &[],
    }
    .iter()
}
