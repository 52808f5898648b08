//! Marks the versions whose tasks do not start without the node metadata that they name. Those from before 0.17 get literal text.
//!
//! The leader marks a version when it is submitted; scaling, reverts, runs and backups copy the mark. It is no field, because that would
//! keep earlier releases from reading a node's journal.

use crate::{ConfigValue, Job};

/// The key in [`Job::other`]. It is no part of the specification.
pub(super) const MARK: &str = "RequiresNodeMeta";

impl Job {
    /// Whether the `env` or `config` of a task has a `${meta.KEY}`.
    fn names_node_meta(&self) -> bool {
        let mut tasks = self.groups.iter().flat_map(|group| &group.tasks);
        tasks.any(|task| task.env.values().any(|text| is_in_text(text)) || is_in_value(&task.config))
    }

    /// Makes missing node metadata an error for a version that is submitted now.
    pub fn require_node_meta(&mut self) {
        if self.names_node_meta() {
            self.other.insert(MARK.into(), ConfigValue::Bool(true));
        }
    }

    pub fn requires_node_meta(&self) -> bool {
        self.other.contains_key(MARK)
    }
}

fn is_in_value(value: &ConfigValue) -> bool {
    match value {
        ConfigValue::String(text) => is_in_text(text),
        ConfigValue::List(items) => items.iter().any(is_in_value),
        ConfigValue::Map(items) => items.values().any(is_in_value),
        _ => false,
    }
}

fn is_in_text(text: &str) -> bool {
    text.split("${").skip(1).any(|rest| rest.trim_start().starts_with("meta."))
}

#[cfg(test)]
mod tests {
    use crate::{JobType, fixtures};

    #[test]
    fn the_mark_makes_no_new_version() {
        let mut old = fixtures::job("till", JobType::Service, 1);
        assert!(!old.names_node_meta());
        old.groups[0].tasks[0].env.insert("PRINTER".into(), "${meta.printer}".into());
        assert!(old.names_node_meta() && !old.requires_node_meta());
        let mut submitted = old.clone();
        submitted.require_node_meta();
        assert!(submitted.same_specification(&old));
        assert!(submitted.child("till/1".into()).requires_node_meta());
    }
}
