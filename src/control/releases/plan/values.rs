//! Gives new values of `compose env` to the services that use them.

use std::collections::BTreeSet;

use super::{Draft, Note};
use crate::{Change, Container, Deployed, RollbackTarget};
use pannier_model::Text;
use pannier_model::project::{is_distinctive, value_item, values_path};
use pannier_model::project_release::ReleaseCause;
use pannier_model::variable::Items;

impl Draft<'_> {
    pub(super) fn store_values(&mut self, values: &Items) {
        let path = Text::from(values_path(&self.deployed.key.id));
        let mut items = self.deployed.variables.get(&path).map(|variable| variable.items.clone()).unwrap_or_default();
        items.extend(values.clone());
        self.set_variable(&path, &items);
    }

    /// The names of the values that a rollback takes back. It does so only if it undoes exactly the last change, and that has set them.
    /// So no rollback of files brings back a replaced secret.
    pub(super) fn undone_values(&self) -> Option<BTreeSet<Text>> {
        let Change::Rollback { target, .. } = self.submission.change else { return None };
        let (change, before) = self.deployed.last_change_of_values()?;
        [RollbackTarget::Previous, RollbackTarget::Release(before.number)].contains(&target).then(|| change.set_values.clone())
    }

    /// Either all services get the values now, or none.
    pub(super) fn set_values(&mut self, values: &Items) -> ReleaseCause {
        let deployed = self.deployed;
        let own_path = Text::from(values_path(&deployed.key.id));
        let stored = deployed.variables.get(&own_path).map(|variable| variable.items.clone()).unwrap_or_default();
        let mut changed = Vec::new();
        for (path, variable) in deployed.variables.iter().filter(|(path, _)| **path != own_path) {
            let mut items = variable.items.clone();
            for (name, value) in values {
                items.extend(item_with_value(&variable.items, &stored, name).map(|item| (item, value.clone())));
            }
            if items != variable.items {
                changed.push((path, items));
            }
        }
        let replaced = stored.iter().filter(|(name, old)| values.get(*name).is_some_and(|new| new != *old));
        let in_files = replaced.filter(|(_, old)| has_other_use(deployed, &stored, old));
        self.notes.extend(in_files.map(|(name, _)| Note::ValueInFiles(name.as_str().into())));
        let services = changed.iter().filter_map(|(path, _)| path.rsplit('/').next());
        // A release would start them.
        let stopped = services.filter(|service| deployed.containers(service).any(Container::is_stopped));
        self.notes.extend(stopped.map(|service| Note::StaysStopped(service.into())));
        if self.notes.is_empty() {
            for (path, items) in changed {
                self.set_variable(path, &items);
            }
        }
        ReleaseCause::Values(values.keys().map(|name| name.as_str().into()).collect())
    }
}

/// The item of a service's variable that has the `stored` value of this name. After a rollback to files that took the value from `.env`,
/// it has the plain name.
pub fn item_with_value(items: &Items, stored: &Items, name: &str) -> Option<String> {
    if items.contains_key(&value_item(name)) {
        return Some(value_item(name));
    }
    (items.get(name)? == stored.get(name)?).then(|| name.to_owned())
}

/// Whether a service's variable has a `stored` value in another item, as files that took it from `.env` leave it. A value that could be
/// there by chance does not count.
pub fn has_copy_of_value(items: &Items, stored: &Items, value: &str) -> bool {
    let mut others =
        items.iter().filter(|(item, text)| stored.get(*item) != Some(*text) && stored.keys().all(|name| value_item(name) != **item));
    is_distinctive(value) && others.any(|(_, text)| text.contains(value))
}

/// Whether the project also has the value where only its files can change it, such as in a config.
fn has_other_use(deployed: &Deployed, stored: &Items, value: &str) -> bool {
    if !is_distinctive(value) {
        return false;
    }
    let own_path = values_path(&deployed.key.id);
    let mut of_services = deployed.variables.iter().filter(|(path, _)| ***path != *own_path);
    // The debug form has all texts of a group, escaped alike.
    let quoted = format!("{value:?}");
    let escaped = &quoted[1..quoted.len() - 1];
    of_services.any(|(_, variable)| has_copy_of_value(&variable.items, stored, value))
        || deployed.services().any(|group| format!("{group:?}").contains(escaped))
}

#[cfg(test)]
mod tests {
    use super::{Items, has_copy_of_value};

    #[test]
    fn only_a_distinctive_value_under_another_name_is_a_copy() {
        let is_copy = |item: &str, value: &str| {
            let items = |name: &str| Items::from([(name.to_owned(), value.to_owned())]);
            has_copy_of_value(&items(item), &items("DB_PASSWORD"), value)
        };
        assert!(is_copy("POSTGRES_PASSWORD", "s3cretPassw0rd"));
        assert!(!is_copy("project_DB_PASSWORD", "s3cretPassw0rd"));
        assert!(!is_copy("POSTGRES_USER", "postgres"));
    }
}
