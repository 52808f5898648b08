//! What a version of a job ran with, beyond its specification: the digests of its images, its own variables, and its migrations. A revert
//! restores these, too.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::variable::SealedItems;
use crate::workflow::{VARIABLE_INDEX_KEY, Variables};
use crate::{Job, Task, TaskGroup, Text};

/// The leader adds an empty one to a job when all servers know the type. The state fills it in.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Release {
    /// The digests that tags stood for, by group and task. They are recorded when the version becomes stable, and when it is replaced.
    pub digests: BTreeMap<(Text, Text), Text>,
    /// What `compose up` has stored for this version, by group.
    pub variables: BTreeMap<Text, OwnVariable>,
    /// The `run_once` groups that have succeeded, with their outputs.
    pub finished_steps: BTreeMap<Text, Variables>,
    /// The images of the previous stable version, by group and task. Nodes keep them, so that a revert needs no registry.
    pub previous_images: BTreeMap<(Text, Text), Text>,
    /// Set by a revert, and kept while only counts change. Tasks then start from `digests` instead of their tags.
    pub revert: Option<Revert>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OwnVariable {
    pub items: SealedItems,
    /// The modify index at which the variable had these items. A revert changes it, but not the mark in the group's tasks.
    pub index: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Revert {
    /// The version that was restored.
    pub target: u64,
    /// The version that the revert has made.
    pub version: u64,
    /// Whether `run_once` groups run again.
    pub repeats_steps: bool,
    /// The modify indexes of variables that were written again with the items of a release. They do not count as set by an operator.
    pub rewritten: Vec<u64>,
    /// The groups whose variable has got its former items back.
    pub restored: Vec<Text>,
    /// The groups whose variable stays, because an operator has set it, or because its former items are not known.
    pub kept: Vec<Text>,
    /// The `run_once` groups that do not run again.
    pub skipped: Vec<Text>,
}

impl Release {
    /// The format level that added the type.
    pub const SINCE: u32 = 10;

    /// The part that nodes use, if there is any.
    pub fn for_nodes(&self) -> Option<Arc<Self>> {
        let is_needed = !self.previous_images.is_empty() || (self.revert.is_some() && !self.digests.is_empty());
        is_needed.then(|| Arc::new(Self { variables: BTreeMap::new(), finished_steps: BTreeMap::new(), ..self.clone() }))
    }
}

impl Task {
    /// The image, if its name is the same on every node and has no digest.
    pub fn tagged_image(&self) -> Option<&str> {
        self.image().filter(|image| !image.contains('@') && !image.contains("${"))
    }
}

impl TaskGroup {
    pub fn has_downloads(&self) -> bool {
        self.tasks.iter().any(|task| task.image().is_some() || !task.artifacts.is_empty())
    }

    /// The value of [`VARIABLE_INDEX_KEY`]. Another one replaces the group's instances.
    pub fn variable_mark(&self) -> Option<u64> {
        self.tasks.iter().find_map(|task| task.meta.get(VARIABLE_INDEX_KEY)?.parse().ok())
    }

    pub fn set_variable_mark(&mut self, mark: u64) {
        for value in self.tasks.iter_mut().filter_map(|task| task.meta.get_mut(VARIABLE_INDEX_KEY)) {
            *value = mark.to_string().into();
        }
    }
}

impl Job {
    /// Whether a [`Release`] would have any content.
    pub fn needs_release(&self) -> bool {
        !self.job_type.is_batch()
            && self.groups.iter().any(|group| group.has_downloads() || group.run_once || group.variable_mark().is_some())
    }

    /// The path of the variable that `compose up` stores for a group.
    pub fn variable_path(&self, group: &str) -> String {
        format!("nomad/jobs/{}/{group}", self.key.id)
    }

    pub fn own_variable(&self, group: &str) -> Option<&OwnVariable> {
        self.release.as_ref()?.variables.get(group)
    }

    /// The digest that the tag of a task's image stood for in this version.
    pub fn recorded_digest(&self, group: &Text, task: &Task) -> Option<&Text> {
        task.tagged_image().and(self.release.as_ref()?.digests.get(&(group.clone(), task.name.clone())))
    }

    /// The digest that the task must start from.
    pub fn pinned_digest(&self, group: &Text, task: &Task) -> Option<&Text> {
        self.release.as_ref()?.revert.as_ref().and_then(|_| self.recorded_digest(group, task))
    }

    /// A task's image, with the digest if that is known.
    pub fn exact_image(&self, group: &Text, task: &Task) -> Option<String> {
        let image = task.image()?;
        Some(self.recorded_digest(group, task).map_or_else(|| image.to_owned(), |digest| format!("{image}@{digest}")))
    }

    /// Whether a tag of the group is known to stand for another image in `other`.
    pub fn has_other_digests(&self, other: &Self, group: &TaskGroup) -> bool {
        group.tasks.iter().any(|task| {
            self.recorded_digest(&group.name, task).zip(other.recorded_digest(&group.name, task)).is_some_and(|(own, other)| own != other)
        })
    }

    /// The revert that has made this version.
    pub fn revert(&self) -> Option<&Revert> {
        self.release.as_ref()?.revert.as_ref().filter(|revert| revert.version == self.version)
    }

    /// This version, for a registration that replaces `current`. Sets the numbers in `revert`.
    pub fn restored(&self, current: &Self, revert: Revert) -> Self {
        let mut release = self.release.as_deref().cloned().unwrap_or_default();
        // Versions from before releases have no record of their steps.
        for group in self.groups.iter().filter(|group| group.run_once && self.stable && self.release.is_none()) {
            release.finished_steps.insert(group.name.clone(), Variables::default());
        }
        if revert.repeats_steps {
            release.finished_steps.clear();
        }
        let skipped = release.finished_steps.keys().cloned().collect();
        let revert = Revert { target: self.version, version: current.version + 1, skipped, ..revert };
        Self { stop: false, version: revert.version, release: Some(Arc::new(Release { revert: Some(revert), ..release })), ..self.clone() }
    }

    /// Gives a submitted job the marks of `current` for the variables that a revert has restored. An unchanged project is then no change.
    pub fn keep_variable_marks(&mut self, current: &Self) {
        for former in current.groups.iter() {
            let Some((own, mark)) = current.own_variable(&former.name).zip(former.variable_mark()) else { continue };
            for group in self.groups.iter_mut().filter(|group| group.name == former.name && group.variable_mark() == Some(own.index)) {
                group.set_variable_mark(mark);
            }
        }
    }

    /// Whether both ask for the same, apart from counts and from being stopped.
    pub fn differs_only_in_counts(&self, other: &Self) -> bool {
        let bare = |job: &Self| {
            let mut job = Self { stop: false, ..job.clone() };
            for group in job.groups.iter_mut() {
                group.count = 0;
                // The default of `min` is the count.
                group.scaling = None;
            }
            job
        };
        bare(self).same_specification(&bare(other))
    }

    /// The newest stable version before this one that differs in more than counts. `versions` begins with the newest.
    pub fn previous_stable<'a>(&self, versions: &'a [Arc<Self>]) -> Option<&'a Arc<Self>> {
        let differs =
            |other: &Self| !self.differs_only_in_counts(other) || self.groups.iter().any(|group| self.has_other_digests(other, group));
        versions.iter().find(|other| other.version < self.version && other.stable && !other.stop && differs(other))
    }
}
