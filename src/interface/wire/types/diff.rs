//! The difference between two jobs, in the API's format.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use super::status::DiffType;
use pannier_util::go_duration;

/// Blocks whose keys the author of a job chooses. They contain no defaults.
const OF_OTHERS: [&str; 3] = ["Config", "Env", "Meta"];

/// The difference between two jobs.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobDiff {
    pub r#type: DiffType,
    #[serde(rename = "ID")]
    pub id: String,
    pub fields: Option<Vec<FieldDiff>>,
    pub objects: Option<Vec<ObjectDiff>>,
    pub task_groups: Option<Vec<GroupDiff>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GroupDiff {
    pub r#type: DiffType,
    pub name: String,
    pub fields: Option<Vec<FieldDiff>>,
    pub objects: Option<Vec<ObjectDiff>>,
    pub tasks: Option<Vec<ObjectDiff>>,
    /// Allocations per kind of update.
    pub updates: Option<BTreeMap<String, u64>>,
}

/// An object, or a task, which is an object with annotations.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ObjectDiff {
    pub r#type: DiffType,
    pub name: String,
    pub fields: Option<Vec<FieldDiff>>,
    pub objects: Option<Vec<ObjectDiff>>,
    pub annotations: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FieldDiff {
    pub r#type: DiffType,
    pub name: String,
    pub old: String,
    pub new: String,
    pub annotations: Option<Vec<String>>,
}

impl JobDiff {
    /// Removes the added fields that `defaults` also adds, with the same value.
    pub fn leave_out(&mut self, defaults: &Self) {
        fields_beyond(&mut self.fields, defaults.fields.as_deref());
        objects_beyond(&mut self.objects, defaults.objects.as_deref());
        for group in self.task_groups.iter_mut().flatten() {
            let default = defaults.task_groups.iter().flatten().find(|default| default.name == group.name);
            fields_beyond(&mut group.fields, default.and_then(|default| default.fields.as_deref()));
            objects_beyond(&mut group.objects, default.and_then(|default| default.objects.as_deref()));
            for task in group.tasks.iter_mut().flatten() {
                let default = default.into_iter().flat_map(|group| group.tasks.iter().flatten()).find(|default| default.name == task.name);
                task.leave_out(default);
            }
        }
    }
}

impl ObjectDiff {
    fn leave_out(&mut self, default: Option<&Self>) {
        fields_beyond(&mut self.fields, default.and_then(|default| default.fields.as_deref()));
        objects_beyond(&mut self.objects, default.and_then(|default| default.objects.as_deref()));
    }

    fn is_empty(&self) -> bool {
        self.fields.iter().flatten().count() + self.objects.iter().flatten().count() == 0
    }
}

fn fields_beyond(fields: &mut Option<Vec<FieldDiff>>, defaults: Option<&[FieldDiff]>) {
    let is_default = |field: &FieldDiff| match defaults {
        Some(defaults) => defaults.iter().any(|default| default.name == field.name && default.new == field.new),
        // The defaults have no such block, so only its empty values are left out.
        None => matches!(field.new.as_str(), "" | "0" | "false"),
    };
    // A task's driver is always shown.
    let stays = |field: &FieldDiff| field.r#type != DiffType::Added || field.name == "Driver" || !is_default(field);
    fields.iter_mut().for_each(|fields| fields.retain(stays));
}

fn objects_beyond(objects: &mut Option<Vec<ObjectDiff>>, defaults: Option<&[ObjectDiff]>) {
    for object in
        objects.iter_mut().flatten().filter(|object| object.r#type == DiffType::Added && !OF_OTHERS.contains(&object.name.as_str()))
    {
        object.leave_out(defaults.into_iter().flatten().find(|default| default.name == object.name));
    }
    let is_explicit =
        |object: &ObjectDiff| object.r#type != DiffType::Added || OF_OTHERS.contains(&object.name.as_str()) || !object.is_empty();
    objects.iter_mut().for_each(|objects| objects.retain(is_explicit));
}

/// Names that differ between the API and the jobspec by more than their notation.
const JOBSPEC_NAMES: [(&str, &str); 30] = [
    ("CSIPluginConfig", "csi_plugin"),
    ("DestPath", "destination"),
    ("Dynamic Port", "port"),
    ("EmbeddedTmpl", "data"),
    ("Envvars", "env"),
    ("ErrMissingKey", "error_on_missing_key"),
    ("GetterHeaders", "headers"),
    ("GetterInsecure", "insecure"),
    ("GetterMode", "mode"),
    ("GetterOptions", "options"),
    ("GetterSource", "source"),
    ("LTarget", "attribute"),
    ("LeftDelim", "left_delimiter"),
    ("LogConfig", "logs"),
    ("Operand", "operator"),
    ("ParameterizedJob", "parameterized"),
    ("PortLabel", "port"),
    ("RTarget", "value"),
    ("RelativeDest", "destination"),
    ("ReschedulePolicy", "reschedule"),
    ("RestartPolicy", "restart"),
    ("RightDelim", "right_delimiter"),
    ("SELinuxLabel", "selinux_label"),
    ("ScalingPolicy", "scaling"),
    ("SourcePath", "source"),
    ("Spec", "cron"),
    ("Specs", "crons"),
    ("SpreadTarget", "target"),
    ("Static Port", "port"),
    ("TaskName", "task"),
];

/// The jobspec's name for a field or block of the API: `memory_max` for `MemoryMaxMB`.
pub fn jobspec_name(name: &str) -> String {
    // In `Env[LEVEL]` the job's author chose the key, so it is not converted.
    let (name, key) = name.split_at(name.find('[').unwrap_or(name.len()));
    if let Some((_, known)) = JOBSPEC_NAMES.iter().find(|(known, _)| *known == name) {
        return format!("{known}{key}");
    }
    let letters: Vec<char> = name.strip_suffix("MB").unwrap_or(name).chars().collect();
    let mut text = String::new();
    for (at, letter) in letters.iter().enumerate() {
        let follows_small = at > 0 && !letters[at - 1].is_uppercase();
        // In a run of capitals, the last one begins a new word: `TLSSkipVerify`.
        let begins_word = at > 0 && letters.get(at + 1).is_some_and(|next| next.is_lowercase());
        if letter.is_uppercase() && (follows_small || begins_word) {
            text.push('_');
        }
        text.extend(letter.to_lowercase());
    }
    text + key
}

/// Durations, which the API has as nanoseconds.
const DURATIONS: [&str; 27] = [
    "Delay",
    "DrainTimeout",
    "FailoverAfter",
    "Grace",
    "HealthyDeadline",
    "Idle",
    "IdleTimeout",
    "Interval",
    "KillTimeout",
    "LostAfter",
    "MaxClientDisconnect",
    "MaxDelay",
    "MaxLag",
    "MaxPause",
    "MaxRunDuration",
    "MinHealthyTime",
    "Observe",
    "Period",
    "ProgressDeadline",
    "ResponseTimeout",
    "ShutdownDelay",
    "Splay",
    "Stagger",
    "StopAfterClientDisconnect",
    "StopOnClientAfter",
    "Timeout",
    "VerifyInterval",
];

/// Formats a field's value for display.
pub fn readable(name: &str, value: &str) -> String {
    match value.parse() {
        Ok(nanoseconds) if DURATIONS.contains(&name) => {
            let text = go_duration::format(Duration::from_nanos(nanoseconds));
            let text = text.strip_suffix("m0s").map_or(text.clone(), |minutes| format!("{minutes}m"));
            text.strip_suffix("h0m").map_or(text.clone(), |hours| format!("{hours}h"))
        }
        _ => value.to_owned(),
    }
}
