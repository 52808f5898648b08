//! Adds the scheduler's actions to a difference, for display: `forces create`, `2 in-place update`.

use std::collections::BTreeMap;

use super::{DiffType, JobDiff, ObjectDiff, TaskDiff, TaskGroupDiff};

/// The number of a group's instances, by the planned action.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Updates {
    pub create: u64,
    pub destroy: u64,
    pub migrate: u64,
    pub in_place: u64,
    pub destructive: u64,
    pub canary: u64,
    pub ignore: u64,
}

impl JobDiff {
    /// Adds the planned actions, by the names of the groups.
    pub fn annotate(&mut self, updates: &BTreeMap<String, Updates>) {
        for group in &mut self.task_groups {
            if let Some(updates) = updates.get(&group.name) {
                group.updates = counts(*updates);
            }
            note_count(group);
            let group_type = group.r#type;
            for task in &mut group.tasks {
                note_task(task, group_type);
            }
        }
    }
}

/// The actions with at least one instance, under their names in the API.
fn counts(updates: Updates) -> BTreeMap<String, u64> {
    let kinds = [
        ("create", updates.create),
        ("destroy", updates.destroy),
        ("migrate", updates.migrate),
        ("in-place update", updates.in_place),
        ("create/destroy update", updates.destructive),
        ("canary", updates.canary),
        ("ignore", updates.ignore),
    ];
    kinds.into_iter().filter(|(_, count)| *count > 0).map(|(kind, count)| (kind.to_owned(), count)).collect()
}

fn note_count(group: &mut TaskGroupDiff) {
    let Some(count) = group.fields.iter_mut().find(|field| field.name == "Count") else { return };
    let number = |text: &str| text.parse::<u64>().unwrap_or(0);
    let grows = number(&count.new) > number(&count.old);
    count.annotations.push(if grows { "forces create" } else { "forces destroy" }.to_owned());
}

fn note_task(task: &mut TaskDiff, group: DiffType) {
    let note = match (group, task.r#type) {
        (DiffType::Added, _) => "forces create",
        (DiffType::Deleted, _) => "forces destroy",
        (_, DiffType::None) => return,
        (_, DiffType::Edited) if keeps_process(task) => "forces in-place update",
        _ => "forces create/destroy update",
    };
    task.annotations.push(note.to_owned());
}

/// Whether the running processes can continue: the change does not affect how they were started.
fn keeps_process(task: &TaskDiff) -> bool {
    const FIELDS: [&str; 3] = ["KillTimeout", "KillSignal", "ShutdownDelay"];
    const OBJECTS: [&str; 7] = ["Service", "Constraint", "Affinity", "RestartPolicy", "LogConfig", "Action", "ScalingPolicy"];
    // Parts of these objects for which the scheduler (`reconcile/diff.rs`) still replaces an instance.
    const REPLACING_PARTS: [&str; 4] = ["Disabled", "RenderTemplates", "Connect", "Identity"];
    let is_harsh = |name: &String, kind: DiffType| kind != DiffType::None && REPLACING_PARTS.contains(&name.as_str());
    let is_object = |object: &ObjectDiff| {
        OBJECTS.contains(&object.name.as_str())
            && !object.fields.iter().any(|field| is_harsh(&field.name, field.r#type))
            && !object.objects.iter().any(|part| is_harsh(&part.name, part.r#type))
    };
    task.fields.iter().all(|field| FIELDS.contains(&field.name.as_str())) && task.objects.iter().all(is_object)
}
