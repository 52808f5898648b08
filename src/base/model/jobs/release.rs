//! What a version of a job ran with, beyond its specification: the digests of its images, its own variables, and its migrations. A revert
//! restores these, too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::pushed_image::short_name;
use crate::variable::SealedItems;
use crate::workflow::{VARIABLE_INDEX_KEY, Variables};
use crate::{Allocation, Job, Task, TaskGroup, Text};

/// The leader adds an empty one to a job when all servers know the type. The state fills it in.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Release {
    /// The digests that tags stood for, by group and task. They are recorded when the version becomes stable, and when it is replaced.
    pub digests: BTreeMap<(Text, Text), Text>,
    /// The digests of the instances that this version has left running, by the name of the image. Its new instances get the same ones.
    pub shared_digests: BTreeMap<Text, Text>,
    /// What `compose up` has stored for this version, by group.
    pub variables: BTreeMap<Text, OwnVariable>,
    /// The `run_once` groups that have succeeded, with their outputs.
    pub finished_steps: BTreeMap<Text, Variables>,
    /// The finished steps of which a later version had run before a rollback. They would meet a newer schema, so settings do not repeat them.
    pub superseded_steps: BTreeSet<Text>,
    /// The images of the previous stable version, by group and task. Nodes keep them, so that a revert needs no registry.
    pub previous_images: BTreeMap<(Text, Text), Text>,
    /// Set by a revert, and kept while the job runs and only counts change. Tasks then start from `digests` instead of their tags.
    pub revert: Option<Revert>,
    /// The `run_once` groups that this version does not repeat, because its command was about other services.
    #[serde(default)]
    pub kept_steps: BTreeSet<Text>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OwnVariable {
    pub items: SealedItems,
    /// The modify index at which the variable had these items. A revert changes it, but not the mark in the group's tasks.
    pub index: u64,
    /// What the variable held when the version last ran, if that is not `items`. The differences are an operator's.
    pub edited: Option<SealedItems>,
}

impl OwnVariable {
    /// What a revert to this version writes.
    pub fn last_items(&self) -> &SealedItems {
        self.edited.as_ref().unwrap_or(&self.items)
    }

    pub fn set_last_items(&mut self, items: &SealedItems) {
        self.edited = (*items != self.items).then(|| items.clone());
    }
}

/// What a revert does with the items of a variable. The leader decides this, because the state cannot decrypt them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RevertedItems {
    /// The modify index of the variable that the leader has read.
    pub index: u64,
    pub restored: Vec<Text>,
    /// The items that stay, because an operator has set them.
    pub kept: Vec<Text>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Revert {
    /// The version that was restored.
    pub target: u64,
    /// The version that the revert has made.
    pub version: u64,
    /// Whether `run_once` groups run again.
    pub repeats_steps: bool,
    /// By group. Empty for an automatic revert.
    pub items: BTreeMap<Text, RevertedItems>,
    /// The groups whose variable has got its former items back.
    pub restored: Vec<Text>,
    /// The groups whose variable stays, because an operator has set it, or because its former items are not known.
    pub kept: Vec<Text>,
    /// The `run_once` groups that do not run again.
    pub skipped: Vec<Text>,
}

impl Release {
    /// The part that nodes use, if there is any.
    pub fn for_nodes(&self) -> Option<Arc<Self>> {
        let is_needed =
            !self.previous_images.is_empty() || !self.shared_digests.is_empty() || (self.revert.is_some() && !self.digests.is_empty());
        let revert = self.revert.clone().map(|revert| Revert { items: BTreeMap::new(), ..revert });
        is_needed.then(|| {
            Arc::new(Self {
                variables: BTreeMap::new(),
                finished_steps: BTreeMap::new(),
                kept_steps: BTreeSet::new(),
                revert,
                ..self.clone()
            })
        })
    }
}

impl Task {
    pub fn forces_pull(&self) -> bool {
        self.config.is_true("force_pull")
    }

    /// Whether its own settings make a new instance ask the registry for a tag that the node has. See also [`Job::refreshes_tag`].
    pub fn refreshes_tag(&self) -> bool {
        let follows_latest = |image: &str| !self.has_pull_policy() && short_name(image).ends_with(":latest");
        self.tagged_image().is_some_and(|image| self.forces_pull() || follows_latest(image))
    }

    /// Whether a restart asks the registry for the tag, too.
    fn restarts_from_registry(&self) -> bool {
        self.forces_pull() || (self.refreshes_tag() && !self.config.is_true("keep_rootfs"))
    }

    /// The image, if its name is the same on every node and has no digest.
    pub fn tagged_image(&self) -> Option<&str> {
        self.image().filter(|image| !image.contains('@') && !image.contains("${"))
    }
}

impl Allocation {
    /// The digest that one start of a task prefers to its tag. [`Job::digest_for_start`] overrides it.
    pub fn inherited_digest(&self, task: &Task, is_online_restart: bool) -> Option<&Text> {
        let asks_registry = task.forces_pull() || (is_online_restart && task.restarts_from_registry());
        let (_, digest) = self.digests.iter().find(|(name, _)| *name == task.name)?;
        (task.tagged_image().is_some() && !asks_registry).then_some(digest)
    }
}

impl TaskGroup {
    /// Whether both name the same images, commands and artifacts.
    pub fn has_same_programs(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|group| group.tasks.iter().map(|task| (&task.name, &task.config, &task.artifacts)));
        own.eq(other)
    }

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

    /// The digest for one start of a task. `None`: the node resolves the tag.
    pub fn digest_for_start(&self, allocation: &Allocation, task: &Task, is_online_restart: bool) -> Option<&Text> {
        self.pinned_digest(&allocation.group, task).or_else(|| {
            let shared = self.shared_digest(task)?;
            // Restarts and `alloc stop` are how an operator gets a newer image.
            let is_of_update = allocation.deployment.is_some() || self.group(&allocation.group)?.run_once;
            (is_of_update && !(is_online_restart && task.restarts_from_registry())).then_some(shared)
        })
    }

    /// Whether a new instance without a digest asks the registry for its tag, even if the node has it. If one task always pulls a tag, all
    /// tasks with that tag ask. So a migration gets the same image as the service that waits for it.
    pub fn refreshes_tag(&self, task: &Task) -> bool {
        if task.refreshes_tag() {
            return true;
        }
        let Some(image) = task.tagged_image() else { return false };
        if self.job_type.is_batch() || task.never_pulls() {
            return false;
        }
        let mut tasks = self.groups.iter().filter(|group| group.count > 0).flat_map(|group| &group.tasks);
        tasks.any(|other| other.forces_pull() && other.image() == Some(image))
    }

    /// The digest of the task's tag in the instances that this version has left running.
    pub fn shared_digest(&self, task: &Task) -> Option<&Text> {
        self.release.as_ref()?.shared_digests.get(task.image()?)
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

    /// Versions from before releases have no record of their steps. Those of a stable one have succeeded.
    pub fn release_or_assumed(&self) -> Release {
        self.release.as_deref().cloned().unwrap_or_else(|| {
            let finished = self.groups.iter().filter(|group| group.run_once && self.stable);
            Release { finished_steps: finished.map(|group| (group.name.clone(), Variables::default())).collect(), ..Release::default() }
        })
    }

    /// See [`Release::superseded_steps`].
    pub fn is_superseded(&self, group: &str) -> bool {
        self.release.as_ref().is_some_and(|release| release.superseded_steps.contains(group))
    }

    /// This version, for a registration that replaces `current`. Sets the numbers in `revert`.
    pub fn restored(&self, current: &Self, revert: Revert) -> Self {
        let mut release = Release { shared_digests: BTreeMap::new(), kept_steps: BTreeSet::new(), ..self.release_or_assumed() };
        if revert.repeats_steps {
            release.finished_steps.clear();
            release.superseded_steps.clear();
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
        if self.groups == other.groups {
            let without_groups = |job: &Self| Self { stop: false, groups: Default::default(), ..job.clone() };
            return without_groups(self).same_specification(&without_groups(other));
        }
        // Most versions differ in a task, which is found without a copy of the groups.
        if self.groups.iter().zip(&other.groups).any(|(own, theirs)| own.tasks != theirs.tasks) {
            return false;
        }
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

    /// The newest stable version before this one that differs in more than counts, and that no revert has abandoned. `versions` begins
    /// with the newest.
    pub fn previous_stable<'a>(&self, versions: &'a [Arc<Self>]) -> Option<&'a Arc<Self>> {
        let differs =
            |other: &Self| !self.differs_only_in_counts(other) || self.groups.iter().any(|group| self.has_other_digests(other, group));
        let origin =
            |job: &Self| job.release.as_ref().and_then(|release| release.revert.as_ref()).map_or(job.version, |revert| revert.target);
        let mut newest = origin(self);
        for other in versions.iter().filter(|other| other.version < self.version) {
            if other.version <= newest {
                if other.stable && !other.stop && differs(other) {
                    return Some(other);
                }
                newest = origin(other);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigValue, JobType, fixtures};

    fn container(image: &str, policy: &str, forces_pull: bool) -> Task {
        let config = BTreeMap::from([
            ("image".to_owned(), ConfigValue::String(image.to_owned())),
            ("pull_policy".to_owned(), ConfigValue::String(policy.to_owned())),
            ("force_pull".to_owned(), ConfigValue::Bool(forces_pull)),
        ]);
        Task { driver: "docker".into(), config: ConfigValue::Map(config), ..fixtures::task("app") }
    }

    #[test]
    fn other_differences_count_with_equal_and_with_other_counts() {
        let job = fixtures::job("shop", JobType::Service, 1);
        for count in [1, 2] {
            let mut other = Job { stop: true, version: 7, ..job.clone() };
            other.groups[0].count = count;
            assert!(job.differs_only_in_counts(&other));
            other.node_pool = "edge".into();
            assert!(!job.differs_only_in_counts(&other));
        }
    }

    #[test]
    fn a_task_that_always_pulls_refreshes_its_tag_for_the_others() {
        let mut job = fixtures::job("shop", JobType::Service, 1);
        job.groups[0].tasks = vec![container("app:1", "", true)];
        assert!(job.refreshes_tag(&container("app:1", "", false)));
        assert!(job.refreshes_tag(&container("app:1", "missing", false)));
        assert!(!job.refreshes_tag(&container("app:1", "never", false)));
        assert!(!job.refreshes_tag(&container("app:2", "missing", false)));
        job.groups[0].count = 0;
        assert!(!job.refreshes_tag(&container("app:1", "missing", false)));
    }
}
