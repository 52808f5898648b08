//! What the offline cache holds, and which changes must be written at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::versions::Versions;
use pannier_codec::Persisted;
use pannier_model::workload_identity::TokenName;
use pannier_model::{AllocId, Text};
use pannier_rpc::node_data::{Data, Subject};

/// The cache holds this many looked-up names. The oldest is dropped first.
const MAX_LOOKUPS: usize = 1_000;

/// It contains secrets, so it does not implement `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Contents {
    /// The last response for each subject that `lookups` or a task refers to.
    data: BTreeMap<Subject, Arc<Data>>,
    /// The subjects that DNS, Consul's API or a proxy have looked up, oldest first.
    lookups: Vec<Subject>,
    allocations: BTreeMap<AllocId, BTreeMap<Text, TaskData>>,
    /// They have their own file, so that an earlier release can still read the rest.
    #[serde(skip)]
    pub(super) versions: Versions,
}

impl Persisted for Contents {
    const KIND: u8 = 34;
    const VERSION: u16 = 1;
}

/// What one task needs from outside of the node to start.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskData {
    /// The subjects that its templates read.
    pub subjects: BTreeSet<Subject>,
    pub tokens: BTreeMap<TokenName, String>,
    /// The values of its `secret` blocks, by reference.
    pub secrets: Option<BTreeMap<String, String>>,
    /// The files that its artifacts put into `secrets`, which a reboot empties.
    pub artifacts: Option<Arc<Vec<CachedFile>>>,
    /// Its token and secrets from a real Vault, as JSON.
    #[serde(default)]
    pub vault: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedFile {
    /// Relative to the allocation's directory.
    pub path: PathBuf,
    pub mode: u32,
    pub content: Vec<u8>,
}

/// The effect of an update, ordered by how soon it must be on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    #[default]
    Nothing,
    /// Instances or nodes have changed. That can happen many times a second, so these writes are rate-limited.
    Routine,
    Urgent,
}

impl Contents {
    pub fn is_empty(&self) -> bool {
        self.lookups.is_empty() && self.allocations.is_empty() && self.versions.0.is_empty()
    }

    pub fn data(&self, subject: &Subject) -> Option<&Arc<Data>> {
        self.data.get(subject)
    }

    pub fn task(&self, allocation: AllocId, task: &str) -> Option<&TaskData> {
        self.allocations.get(&allocation)?.get(task)
    }

    /// Replaces the data of a subject that is already cached.
    pub fn refresh(&mut self, subject: &Subject, data: &Arc<Data>) -> Change {
        if self.data.contains_key(subject) { self.insert(subject, data) } else { Change::Nothing }
    }

    /// Stores a response. A denial is not stored, and removes the earlier response.
    pub fn insert(&mut self, subject: &Subject, data: &Arc<Data>) -> Change {
        if matches!(**data, Data::Refused(_)) {
            return self.data.remove(subject).map_or(Change::Nothing, |_| Change::Urgent);
        }
        match self.data.insert(subject.clone(), Arc::clone(data)) {
            Some(previous) if previous == *data => Change::Nothing,
            _ if subject.is_of_variables() => Change::Urgent,
            _ => Change::Routine,
        }
    }

    /// Stores the result of a lookup. Names that do not exist are not added: any program can make up any number of them.
    pub fn insert_lookup(&mut self, subject: &Subject, data: &Arc<Data>) -> Change {
        let exists = match &**data {
            Data::Instances(instances) => !instances.is_empty(),
            Data::Names(names) => !names.is_empty(),
            Data::Nodes(nodes) => !nodes.is_empty(),
            Data::Variables(_) | Data::Refused(_) => false,
        };
        if !exists || self.lookups.contains(subject) {
            return self.refresh(subject, data);
        }
        self.lookups.push(subject.clone());
        self.insert(subject, data);
        if self.lookups.len() <= MAX_LOOKUPS {
            return Change::Urgent;
        }
        self.lookups.remove(0);
        self.remove_unused_data();
        Change::Routine
    }

    pub fn update_task(&mut self, allocation: AllocId, task: &Text, update: impl FnOnce(&mut TaskData)) -> Change {
        let before = self.task(allocation, task).cloned().unwrap_or_default();
        let mut after = before.clone();
        update(&mut after);
        if after == before {
            return Change::Nothing;
        }
        let has_dropped_subjects = !before.subjects.is_subset(&after.subjects);
        self.allocations.entry(allocation).or_default().insert(task.clone(), after);
        if has_dropped_subjects {
            self.remove_unused_data();
        }
        Change::Urgent
    }

    /// Removes all other allocations, and the data that only they have used.
    pub fn retain_allocations(&mut self, live: &BTreeSet<AllocId>) -> Change {
        let before = self.allocations.len();
        self.allocations.retain(|id, _| live.contains(id));
        let has_removed_versions = self.versions.remove_replaced(live);
        if self.allocations.len() == before && !has_removed_versions {
            return Change::Nothing;
        }
        self.remove_unused_data();
        Change::Urgent
    }

    fn remove_unused_data(&mut self) {
        let of_tasks = self.allocations.values().flat_map(BTreeMap::values).flat_map(|task| &task.subjects);
        let used: BTreeSet<&Subject> = of_tasks.chain(&self.lookups).collect();
        self.data.retain(|subject, _| used.contains(subject));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_rpc::node_data::ServiceName;

    fn names(name: &str) -> Arc<Data> {
        Arc::new(Data::Names(vec![ServiceName { name: name.into(), tags: Vec::new() }]))
    }

    fn variable() -> Subject {
        Subject::Variable { namespace: "default".into(), path: "nomad/jobs".into() }
    }

    #[test]
    fn data_stays_until_its_last_reader_has_ended() {
        let mut contents = Contents::default();
        for id in [1, 2] {
            contents.update_task(AllocId(id), &"task".into(), |task| task.subjects = [variable()].into());
            contents.insert(&variable(), &Arc::new(Data::Variables(Vec::new())));
        }
        assert_eq!(contents.retain_allocations(&[AllocId(2)].into()), Change::Urgent);
        assert!(contents.data(&variable()).is_some());
        contents.retain_allocations(&BTreeSet::new());
        assert!(contents.data(&variable()).is_none() && contents.is_empty());
    }

    #[test]
    fn denial_removes_the_value_and_is_not_stored() {
        let mut contents = Contents::default();
        contents.insert(&variable(), &Arc::new(Data::Variables(Vec::new())));
        let denial = Arc::new(Data::Refused("no".into()));
        assert_eq!(contents.refresh(&variable(), &denial), Change::Urgent);
        assert_eq!(contents.insert(&variable(), &denial), Change::Nothing);
        assert!(contents.data(&variable()).is_none());
    }

    #[test]
    fn lookups_are_bounded_and_only_changes_are_written() {
        let subject = |number: usize| Subject::ServiceNames { namespace: Some(number.to_string().into()) };
        let mut contents = Contents::default();
        assert_eq!(contents.insert_lookup(&subject(0), &Arc::new(Data::Names(Vec::new()))), Change::Nothing);
        assert_eq!(contents.insert_lookup(&subject(0), &names("a")), Change::Urgent);
        assert_eq!(contents.insert_lookup(&subject(0), &names("a")), Change::Nothing);
        assert_eq!(contents.insert_lookup(&subject(0), &names("b")), Change::Routine);
        for number in 1..=MAX_LOOKUPS {
            contents.insert_lookup(&subject(number), &names("a"));
        }
        assert!(contents.data(&subject(0)).is_none());
        assert_eq!(contents.data.len(), MAX_LOOKUPS);
    }
}
