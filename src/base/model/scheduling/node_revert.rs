//! The return of one node to its last healthy version of a job, while the other nodes keep a newer one.
//!
//! Everything follows from the node's allocations. [`StopReason::Reverted`] records the decision. The garbage collection keeps
//! [`NodeHistory::evidence`], and with it the versions that these allocations name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::actor::ActorKind;
use crate::in_place::runs_alike;
use crate::sparing::{Run, spared_groups};
use crate::{AllocId, Allocation, Job, JobType, Node, NodeId, StopReason, TaskGroup, Text};

/// The stored form of [`NodeReason::Abandoned`].
pub const ABANDONED: &str = NodeReason::Abandoned.code();

/// How many nodes a message names.
const MAX_NAMED: usize = 5;

/// Why a node has ended an allocation by its own decision. The allocation stores the code as the start of its `client_description`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeReason {
    /// The node has gone back to an earlier version without the servers.
    Abandoned,
}

/// The allocations of one job on one node.
pub struct NodeHistory<'a> {
    /// All versions of the job, newest first.
    versions: &'a [Arc<Job>],
    /// Each with its version, oldest first.
    allocations: Vec<(&'a Arc<Allocation>, &'a Arc<Job>)>,
}

#[derive(Clone, Debug)]
pub struct NodeRevert {
    pub failed: Arc<Job>,
    pub restored: Arc<Job>,
    /// The version of each lasting group. It is newer than `restored` if the group's data may no longer suit the old image.
    pub groups: BTreeMap<Text, Arc<Job>>,
    /// The allocations that still have to stop.
    pub leaving: BTreeSet<AllocId>,
}

impl NodeReason {
    /// The stored form. Members of all releases decide by it, so it never changes.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Abandoned => "The update failed while the servers were unreachable",
        }
    }

    /// The reason in the `client_description` of an allocation in any representation.
    pub fn of_description(description: &str) -> Option<Self> {
        description.starts_with(Self::Abandoned.code()).then_some(Self::Abandoned)
    }
}

impl Allocation {
    /// Whether its node has ended it in order to go back without the servers.
    pub fn is_abandoned_by_node(&self) -> bool {
        NodeReason::of_description(&self.client_description) == Some(NodeReason::Abandoned)
    }
}

impl Job {
    /// Whether single nodes can go back.
    pub fn reverts_nodes(&self) -> bool {
        !self.job_type.is_batch() && self.groups.iter().filter_map(|group| group.update.as_ref()).any(|update| update.auto_revert)
    }

    pub fn is_automatic_revert(&self) -> bool {
        self.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::AutoRevert)
    }

    /// Whether both versions have the group, and its instances are the same in both.
    pub fn runs_group_like(&self, other: &Job, name: &str) -> bool {
        self.group(name).zip(other.group(name)).is_some_and(|(own, theirs)| runs_alike(self, own, other, theirs))
    }
}

impl Allocation {
    /// Whether it was stopped because its node has gone back.
    pub fn is_reverted(&self) -> bool {
        self.is_server_terminal() && StopReason::of(self) == Some(StopReason::Reverted)
    }
}

impl<'a> NodeHistory<'a> {
    pub fn by_node(versions: &'a [Arc<Job>], allocations: impl Iterator<Item = &'a Arc<Allocation>>) -> BTreeMap<NodeId, Self> {
        let mut by_age: Vec<_> = allocations.collect();
        by_age.sort_by_key(|allocation| (allocation.create_index, allocation.id));
        let mut nodes = BTreeMap::new();
        for allocation in by_age {
            let Some(version) = versions.iter().find(|version| version.job_modify_index == allocation.job.modify_index) else { continue };
            let history = nodes.entry(allocation.node_id).or_insert_with(|| Self { versions, allocations: Vec::new() });
            history.allocations.push((allocation, version));
        }
        nodes
    }

    /// The way back from the node's newest version, if one of the `failures` has that version, or if the node has gone back already.
    pub fn revert(&self, failures: &BTreeSet<AllocId>) -> Option<NodeRevert> {
        let failed = self.newest()?;
        let has_gone_back = self.has_left(failed);
        if !has_gone_back && !self.of_version(failed.version).any(|allocation| failures.contains(&allocation.id)) {
            return None;
        }
        let restored = self.last_healthy(failed)?;
        let runs_the_same = restored.groups.iter().all(|group| restored.runs_group_like(failed, &group.name));
        if runs_the_same && failed.differs_only_in_counts(restored) {
            return None;
        }
        let groups = self.versions_of_groups(restored, failures);
        let mut leaving = BTreeSet::new();
        for (allocation, version) in self.allocations.iter().filter(|(allocation, _)| allocation.is_current()) {
            let must_stop = match groups.get(&allocation.group) {
                Some(wanted) if version.version <= wanted.version => false,
                Some(wanted) => failures.contains(&allocation.id) || !wanted.runs_group_like(version, &allocation.group),
                // A step that is stopped halfway may damage data.
                None if version.group(&allocation.group).is_some_and(|group| group.run_once) => {
                    allocation.has_failed() || !has_started(allocation)
                }
                // The new group of a service does not belong to this node alone.
                None => failed.job_type == JobType::System,
            };
            if must_stop {
                leaving.insert(allocation.id);
            }
        }
        if !has_gone_back && leaving.is_empty() {
            return None;
        }
        Some(NodeRevert { failed: Arc::clone(failed), restored: Arc::clone(restored), groups, leaving })
    }

    /// The allocations from which a present or future [`Self::revert`] follows. There are none once the newest version is proved here.
    pub fn evidence(&self) -> Vec<AllocId> {
        let Some(newest) = self.newest() else { return Vec::new() };
        let is_undecided = |allocation: &Allocation| allocation.is_current() && allocation.deployment.is_some() && !is_proved(allocation);
        if !self.has_left(newest) && !self.of_version(newest.version).any(is_undecided) && self.was_healthy(newest) {
            return Vec::new();
        }
        let Some(restored) = self.last_healthy(newest) else { return Vec::new() };
        let mut latest = BTreeMap::new();
        for (allocation, version) in &self.allocations {
            if version.version >= restored.version || proves(allocation, version, restored) {
                let facts = (allocation.is_reverted(), proves(allocation, version, restored), has_started(allocation));
                // A current allocation may still fail, so it cannot stand for an ended one.
                latest.insert((&allocation.group, allocation.index, version.version, allocation.is_current(), facts), allocation.id);
            }
        }
        latest.into_values().collect()
    }

    fn newest(&self) -> Option<&'a Arc<Job>> {
        self.allocations.iter().map(|(_, version)| *version).max_by_key(|version| version.version)
    }

    fn of_version(&self, number: u64) -> impl Iterator<Item = &Allocation> {
        self.allocations.iter().filter(move |(_, version)| version.version == number).map(|(allocation, _)| &***allocation)
    }

    fn has_left(&self, version: &Job) -> bool {
        self.of_version(version.version).any(Allocation::is_reverted)
    }

    fn last_healthy(&self, failed: &Job) -> Option<&'a Arc<Job>> {
        let mut earlier = self.versions.iter().filter(|version| version.version < failed.version && !version.stop);
        earlier.find(|version| {
            let is_taken_back = failed.is_automatic_revert() && !version.stable;
            !is_taken_back && self.has_run(version, failed) && !self.has_left(version) && self.was_healthy(version)
        })
    }

    /// Whether the node has had this version before the `failed` one. Updates in place leave no allocation of it.
    fn has_run(&self, version: &Job, failed: &Job) -> bool {
        let was_skipped = self.allocations.iter().any(|(allocation, own)| {
            own.version < version.version && (allocation.is_current() || allocation.alloc_modify_index > failed.job_modify_index)
        });
        self.of_version(version.version).next().is_some() || (version.stable && !was_skipped)
    }

    /// Whether each group that the node has had was healthy in this version.
    fn was_healthy(&self, version: &Job) -> bool {
        let mut proofs: BTreeMap<&Text, bool> = BTreeMap::new();
        for (allocation, own) in &self.allocations {
            if version.group(&allocation.group).is_some_and(is_lasting) {
                *proofs.entry(&allocation.group).or_default() |= proves(allocation, own, version);
            }
        }
        !proofs.is_empty() && proofs.into_values().all(|has_proof| has_proof)
    }

    fn versions_of_groups(&self, restored: &Arc<Job>, failures: &BTreeSet<AllocId>) -> BTreeMap<Text, Arc<Job>> {
        let newer = self.allocations.iter().rev().filter(|(allocation, version)| {
            // After an update in place, the image is not the cause of the failure.
            let is_at_fault = allocation.is_reverted() || (failures.contains(&allocation.id) && !is_updated_in_place(allocation));
            !is_at_fault && version.version > restored.version
        });
        let runs: Vec<Run<'_>> = newer.filter_map(|(allocation, version)| Run::of(allocation, version)).collect();
        let lasting = restored.groups.iter().filter(|group| is_lasting(group));
        let mut groups: BTreeMap<Text, Arc<Job>> = lasting.map(|group| (group.name.clone(), Arc::clone(restored))).collect();
        for kept in spared_groups(restored, &runs).into_iter().filter(|kept| is_lasting(kept.group)) {
            if let Some(old) = kept.replaces {
                groups.remove(&old.name);
            }
            let version = self.versions.iter().find(|version| version.version == kept.job.version);
            groups.extend(version.map(|version| (kept.group.name.clone(), Arc::clone(version))));
        }
        groups
    }
}

impl NodeRevert {
    /// What has happened, for a place that names the node.
    pub fn detail(&self) -> String {
        self.detail_with_names(&format!("version {}", self.failed.version), &format!("version {}", self.restored.version))
    }

    /// The same as [`Self::detail`], with other names for the two versions.
    pub fn detail_with_names(&self, failed: &str, restored: &str) -> String {
        let mut text = format!("{failed} failed; back to {restored}");
        let spared = self.groups.iter().filter(|(_, version)| version.version > self.restored.version);
        let spared: Vec<&str> = spared.map(|(name, _)| &**name).collect();
        if !spared.is_empty() {
            text += &format!(", except for {}, whose data may not suit the old image", spared.join(", "));
        }
        text
    }
}

/// Names the nodes that have gone back. `None` if there are none.
pub fn describe_reverts(
    reverts: &BTreeMap<NodeId, NodeRevert>,
    node: impl Fn(NodeId) -> Option<Arc<Node>>,
    detail: impl Fn(&NodeRevert) -> String,
) -> Option<String> {
    let mut nodes = Vec::new();
    for (id, revert) in reverts {
        nodes.extend(node(*id).map(|node| format!("{} ({})", site_and_name(&node), detail(revert))));
    }
    (!nodes.is_empty()).then(|| format!("rolled back on {}", short_list(nodes)))
}

pub fn site_and_name(node: &Node) -> String {
    match node.site() {
        Some(site) => format!("node {} of site {site}", node.name),
        None => format!("node {}", node.name),
    }
}

pub fn short_list(mut names: Vec<String>) -> String {
    names.sort();
    match names.len().saturating_sub(MAX_NAMED) {
        0 => names.join(", "),
        others => format!("{} and {others} more", names[..MAX_NAMED].join(", ")),
    }
}

fn is_lasting(group: &TaskGroup) -> bool {
    group.count > 0 && !group.run_once
}

fn has_started(allocation: &Allocation) -> bool {
    allocation.task_states.values().any(|task| task.started_at.is_some())
}

fn is_proved(allocation: &Allocation) -> bool {
    allocation.health() == Some(true)
}

fn is_updated_in_place(allocation: &Allocation) -> bool {
    allocation.create_index < allocation.job.modify_index
}

/// Whether an allocation of the version `own` shows that its group has worked on its node as `version` specifies it.
fn proves(allocation: &Allocation, own: &Job, version: &Job) -> bool {
    let has_worked = if is_updated_in_place(allocation) && own.version > version.version {
        // The update has replaced the earlier result.
        version.stable || allocation.health() != Some(false)
    } else if allocation.deployment.is_none() {
        version.stable && has_started(allocation) && !allocation.has_failed()
    } else {
        is_proved(allocation)
    };
    has_worked && version.runs_group_like(own, &allocation.group)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::allocation::{DeploymentHealth, TaskState};
    use crate::{AllocDesiredStatus, ConfigValue, DeploymentId, fixtures};
    use pannier_util::clock::Timestamp;

    /// The images of all groups but `cache` change with the version. Only `db` has data.
    fn version(number: u64) -> Arc<Job> {
        let mut job = fixtures::job("shop", JobType::System, 1);
        job.version = number;
        job.job_modify_index = number + 1;
        job.groups.clear();
        for (name, tag, source) in [("app", number, "local"), ("db", number, "/srv/db"), ("cache", 0, "local")] {
            let mut group = fixtures::group(name, JobType::System, 1);
            let config = [("image", format!("{name}:{tag}")), ("volumes", format!("{source}:/data"))];
            group.tasks[0].driver = "docker".into();
            group.tasks[0].config = ConfigValue::Map(config.map(|(key, value)| (key.to_owned(), ConfigValue::String(value))).into());
            job.groups.push(group);
        }
        Arc::new(job)
    }

    #[test]
    fn changed_groups_go_back_together_except_a_working_one_with_data() {
        let versions = [version(1), version(0)];
        let mut allocations = Vec::new();
        for job in &versions {
            for group in job.groups.iter() {
                let mut allocation = fixtures::allocation(job, 0, NodeId(1));
                allocation.id = AllocId(allocations.len() as u128);
                allocation.group = group.name.clone();
                allocation.deployment = Some(DeploymentId(1));
                let started = TaskState { started_at: Some(Timestamp(1)), ..TaskState::default() };
                allocation.task_states = [(group.tasks[0].name.clone(), started)].into_iter().collect();
                if job.version == 0 {
                    allocation.desired_status = AllocDesiredStatus::Stop;
                    allocation.deployment_health =
                        Some(DeploymentHealth { healthy: Some(true), canary: false, timestamp: Timestamp(1), modify_index: 1 });
                }
                allocations.push(Arc::new(allocation));
            }
        }
        let nodes = NodeHistory::by_node(&versions, allocations.iter());
        let leaving = |failed: AllocId| nodes[&NodeId(1)].revert(&BTreeSet::from([failed])).unwrap().leaving;
        let app = AllocId(0);
        let db = AllocId(1);
        assert_eq!(leaving(app), BTreeSet::from([app]));
        assert_eq!(leaving(db), BTreeSet::from([app, db]));
    }
}
