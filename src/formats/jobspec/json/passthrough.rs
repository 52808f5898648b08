//! Stanzas that the model has no fields for. They are stored as plain values in `other`, returned in the output, and reported in a warning.
//!
//! The keys are the names of the API's fields. Fields in the parts of a group or task have a path as their key (`Services[0].Connect`).

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::validate::Problem;
use pannier_model::{ConfigValue, Job, NetworkMode, Text};

pub type Other = BTreeMap<Text, ConfigValue>;

/// Stores a field, unless it has a zero value.
pub fn keep(other: &mut Other, key: impl Into<Text>, value: Option<Json>) {
    if let Some(value) = value.filter(|value| !is_unset(value)) {
        other.insert(key.into(), to_config(value));
    }
}

/// Returns the stored value of a key.
pub fn give_back(other: &Other, key: &str) -> Option<Json> {
    other.get(key).map(to_json)
}

/// Whether a value is zero or empty. An empty object counts as a value, since `vault {}` requests Vault.
pub fn is_unset(value: &Json) -> bool {
    match value {
        Json::Null | Json::Bool(false) => true,
        Json::Bool(true) => false,
        Json::Number(n) => n.as_f64() == Some(0.0),
        Json::String(text) => text.is_empty(),
        Json::Array(items) => items.is_empty(),
        Json::Object(items) => !items.is_empty() && items.values().all(is_unset),
    }
}

pub fn to_config(json: Json) -> ConfigValue {
    match json {
        Json::Null => ConfigValue::Null,
        Json::Bool(b) => ConfigValue::Bool(b),
        Json::Number(n) => n.as_i64().map(ConfigValue::Int).or_else(|| n.as_f64().map(ConfigValue::Float)).unwrap_or_default(),
        Json::String(text) => ConfigValue::String(text),
        Json::Array(items) => ConfigValue::List(items.into_iter().map(to_config).collect()),
        Json::Object(items) => ConfigValue::Map(items.into_iter().map(|(key, item)| (key, to_config(item))).collect()),
    }
}

pub fn to_json(value: &ConfigValue) -> Json {
    match value {
        ConfigValue::Null => Json::Null,
        ConfigValue::Bool(b) => (*b).into(),
        ConfigValue::Int(n) => (*n).into(),
        ConfigValue::Float(n) => (*n).into(),
        ConfigValue::String(text) => text.as_str().into(),
        ConfigValue::List(items) => items.iter().map(to_json).collect::<Vec<_>>().into(),
        ConfigValue::Map(items) => Json::Object(items.iter().map(|(key, item)| (key.clone(), to_json(item))).collect()),
    }
}

/// Returns a warning for each stored stanza without support.
pub fn warnings(job: &Job) -> Vec<Problem> {
    let mut warnings = Vec::new();
    note(&job.other, "job", &mut warnings);
    for group in &job.groups {
        let group_path = format!("job.group[{}]", group.name);
        note(&group.other, &group_path, &mut warnings);
        // Nodes pass this block to the plugins of a CNI network.
        if group.networks.first().is_some_and(|network| matches!(network.mode, NetworkMode::Cni(_))) {
            let block = format!("{group_path}.network[0].cni");
            warnings.retain(|warning| warning.path != block);
        }
        for task in &group.tasks {
            let mut of_task = Vec::new();
            note(&task.other, &format!("{group_path}.task[{}]", task.name), &mut of_task);
            // Artifacts always belong to the task's user, unless that user exists only in an image.
            if !matches!(&*task.driver, "docker" | "podman") {
                of_task.retain(|warning| !warning.path.ends_with("].chown"));
            }
            warnings.extend(of_task);
        }
    }
    warnings
}

fn note(other: &Other, path: &str, warnings: &mut Vec<Problem>) {
    // Fields without a warning: they are only for display or obsolete.
    const SILENT: [&str; 5] = ["UI", "VersionTag", "StatusDescription", "Resources.IOPS", "Resources.DiskMB"];
    // Nodes and the API use these values.
    const HONOURED: [&str; 6] = ["Identity", "Identities", "Actions", "Resources.SecretsMB", "Secrets", "RequiresNodeMeta"];
    if let Some(vault) = other.get("Vault") {
        warnings.extend(without_effect(vault).map(|message| Problem::warning(format!("{path}.vault"), message)));
    }
    for key in other.keys().filter(|key| {
        !SILENT.contains(&&***key)
            && !HONOURED.contains(&&***key)
            && &***key != "Vault"
            // Nomad exports this name with every service.
            && !(key.ends_with(".Cluster") && other.get(&***key).and_then(ConfigValue::as_str) == Some("default"))
            && !is_of_check(key)
            && !is_of_template(key)
            && !is_connect(key)
    }) {
        let name = jobspec_path(key);
        let last = name.rsplit('.').next().unwrap_or_default();
        let message = match consequence(key) {
            Some(consequence) => format!("`{last}` is kept, but pannier cannot honour it yet: {consequence}"),
            None => format!("`{last}` is kept, but pannier cannot honour it yet"),
        };
        warnings.push(Problem::warning(format!("{path}.{name}"), message));
    }
}

/// Fields of checks, which nodes use.
fn is_of_check(key: &str) -> bool {
    key.contains(".Checks[")
}

/// The warning for keys of a `vault` block from before workload identities.
fn without_effect(vault: &ConfigValue) -> Option<String> {
    let is_set = |key: &str| vault.get(key).is_some_and(|value| !is_unset(&to_json(value)));
    let (_, name) = [("Policies", "policies"), ("EntityAlias", "entity_alias")].into_iter().find(|(key, _)| is_set(key))?;
    Some(format!("`{name}` has no effect: in Vault, the `role` decides what a task may read"))
}

/// The servers warn about `connect` blocks while the cluster network is off.
fn is_connect(key: &str) -> bool {
    key.ends_with(".Connect")
}

/// Fields of templates, which nodes use.
fn is_of_template(key: &str) -> bool {
    key.starts_with("Templates[") && [".Wait", ".ChangeScript", ".Uid", ".Gid"].iter().any(|field| key.ends_with(field))
}

/// The effect of the missing support.
fn consequence(key: &str) -> Option<&'static str> {
    Some(match key.rsplit('.').next().unwrap_or_default() {
        "Consul" => "the task gets no Consul token",
        "Identity" => "the service has no token of its own",
        "ScalingPolicies" => "nothing resizes the task",
        "CSIPluginConfig" => "the task runs, but offers no volumes",
        "Schedule" => "the task runs at all hours",
        "CNI" => "only the mode `cni/NAME` runs plugins",
        "MountOptions" => "the volume is as the node has mounted it",
        _ => return None,
    })
}

/// Converts `Services[0].Connect` to the path in a jobspec: `service[0].connect`.
fn jobspec_path(key: &str) -> String {
    key.split('.').map(jobspec_name).collect::<Vec<_>>().join(".")
}

fn jobspec_name(part: &str) -> String {
    let (name, index) = part.find('[').map_or((part, ""), |at| part.split_at(at));
    let known = match name {
        "Services" => "service",
        "Checks" => "check",
        "Templates" => "template",
        "Artifacts" => "artifact",
        "VolumeMounts" => "volume_mount",
        "Volumes" => "volume",
        "Networks" => "network",
        "Identities" | "Identity" => "identity",
        "SecretsMB" => "secrets",
        "Actions" => "action",
        "ScalingPolicies" => "scaling",
        "CSIPluginConfig" => "csi_plugin",
        "CNI" => "cni",
        "IOPS" => "iops",
        "DiskMB" => "disk",
        "SELinuxLabel" => "selinux_label",
        _ => return format!("{}{index}", snake_case(name)),
    };
    format!("{known}{index}")
}

/// Converts `GRPCUseTLS` to `grpc_use_tls`.
fn snake_case(name: &str) -> String {
    let mut text = String::new();
    let mut before: Option<char> = None;
    let mut letters = name.chars().peekable();
    while let Some(c) = letters.next() {
        let begins_word = match before {
            None => false,
            Some(before) if before.is_lowercase() => c.is_uppercase(),
            // The last capital letter in a row begins the next word.
            Some(_) => c.is_uppercase() && letters.peek().is_some_and(|next| next.is_lowercase()),
        };
        if begins_word {
            text.push('_');
        }
        text.extend(c.to_lowercase());
        before = Some(c);
    }
    text
}
