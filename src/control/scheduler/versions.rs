//! The one answer to the question which version of a job may run on a node, whatever the reason for a placement is.
//!
//! A held node keeps the version that it had when its hold began. On other nodes, the stages and windows of a release decide.
//! A node on which a version has failed keeps its last healthy one.
//!
//! A held node gets no new group and no migration, and loses no removed group. A new instance goes to another node, or else runs the held
//! version. No instance gets an older version than the one that has used its volumes. A deployment waits as a whole if all its instances
//! are held, or if a service's `run_once` step needs a held node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::node_reverts::{self, NodeReverts};
use crate::reconcile::{Difference, difference};
use crate::staging::{Turn, Turns};
use crate::view::StateView;
use pannier_model::fleet::Hold;
use pannier_model::{Allocation, Job, JobRef, Node, NodeId, StopReason, Task, TaskGroup};
use pannier_util::clock::Timestamp;

pub struct Versions<'a> {
    view: &'a dyn StateView,
    job: &'a Job,
    allocations: &'a [Arc<Allocation>],
    now: Timestamp,
    /// Set for a release in stages or windows.
    pub stages: Option<&'a Turns>,
    /// The held nodes whose version is not the newest.
    held: BTreeMap<NodeId, HeldNode>,
    /// The release cannot begin without a held node, so no node gets a part of it.
    pub is_postponed: bool,
    /// The nodes that go back or have gone back, as long as no newer version has its turn there.
    pub(crate) reverts: NodeReverts,
}

struct HeldNode {
    version: Arc<Job>,
    hold: Hold,
}

/// The nodes that may get an instance of one version.
#[derive(Clone, Debug)]
pub enum AllowedNodes {
    Except(BTreeSet<NodeId>),
    Only(BTreeSet<NodeId>),
}

impl AllowedNodes {
    pub fn contains(&self, node: NodeId) -> bool {
        match self {
            Self::Except(nodes) => !nodes.contains(&node),
            Self::Only(nodes) => nodes.contains(&node),
        }
    }
}

impl<'a> Versions<'a> {
    /// `with_holds` are the nodes that have a hold, which may have expired.
    pub fn of(
        view: &'a dyn StateView,
        job: &'a Job,
        allocations: &'a [Arc<Allocation>],
        stages: Option<&'a Turns>,
        with_holds: &BTreeSet<NodeId>,
        now: Timestamp,
    ) -> Self {
        let mut versions =
            Self { view, job, allocations, now, stages, held: BTreeMap::new(), is_postponed: false, reverts: NodeReverts::new() };
        if !with_holds.is_empty() && !job.job_type.is_batch() && job.version > 0 {
            versions.held = versions.find_held(with_holds);
            versions.is_postponed = stages.is_none() && versions.needs_held_node();
        }
        versions.reverts = versions.find_reverts();
        versions
    }

    fn find_reverts(&self) -> NodeReverts {
        let mut reverts = match self.stages {
            Some(stages) => stages.reverts.clone(),
            None => node_reverts::find(self.view, self.job, self.allocations, &BTreeSet::new(), self.now),
        };
        let waits = |id: NodeId| self.view.node(id).is_some_and(|node| self.older_on(&node).is_some());
        reverts.retain(|node, revert| revert.failed.version == self.job.version || waits(*node));
        reverts
    }

    pub fn has_gone_back(&self, node: NodeId) -> bool {
        self.reverts.contains_key(&node)
    }

    /// Whether the instance stops now, because its node goes back.
    pub fn takes_back(&self, allocation: &Allocation) -> bool {
        self.reverts.get(&allocation.node_id).is_some_and(|revert| revert.leaving.contains(&allocation.id))
    }

    /// Whether a node goes back from the newest version. The reconciliation may then see no allocation of that version.
    pub fn has_newest_failed(&self) -> bool {
        self.reverts.values().any(|revert| revert.failed.version == self.job.version)
    }

    fn has_newest_failed_on(&self, node: NodeId) -> bool {
        self.reverts.get(&node).is_some_and(|revert| revert.failed.version == self.job.version)
    }

    fn find_held(&self, with_holds: &BTreeSet<NodeId>) -> BTreeMap<NodeId, HeldNode> {
        let history = self.view.job_versions(&self.job.key);
        let outdated = history.iter().filter(|version| is_outdated(self.view, self.job, &version.reference()));
        let outdated: BTreeSet<u64> = outdated.map(|version| version.job_modify_index).collect();
        let mut by_node: BTreeMap<NodeId, Vec<&Allocation>> = with_holds.iter().map(|node| (*node, Vec::new())).collect();
        for allocation in self.allocations.iter().filter(|allocation| !allocation.is_canary()) {
            if let Some(local) = by_node.get_mut(&allocation.node_id) {
                local.push(allocation);
            }
        }
        let held_node = |(id, local): (NodeId, Vec<&Allocation>)| {
            let hold = self.view.node(id)?.hold_at(self.now)?.clone();
            let index = self.version_at_hold(&hold, &local, &history, &outdated).filter(|index| outdated.contains(index))?;
            let version = history.iter().find(|version| version.job_modify_index == index)?;
            Some((id, HeldNode { version: Arc::clone(version), hold }))
        };
        by_node.into_iter().filter_map(held_node).collect()
    }

    /// The modify index of the version that a node with the `local` allocations had, or would have got, when its hold began.
    fn version_at_hold(&self, hold: &Hold, local: &[&Allocation], history: &[Arc<Job>], outdated: &BTreeSet<u64>) -> Option<u64> {
        let instances = local.iter().filter(|allocation| self.is_lasting_instance(allocation));
        let running = instances.map(|allocation| allocation.job.modify_index).filter(|index| outdated.contains(index)).min();
        let Some(start) = hold.start_index else { return running };
        if self.job.job_modify_index <= start || running.is_some_and(|index| index <= start) {
            return running;
        }
        let earlier = || history.iter().filter(|version| version.job_modify_index <= start && !version.stop);
        let runs_here = |version: &Job| local.iter().any(|other| !other.is_terminal() && other.job == version.reference());
        let known = earlier().find(|version| has_been_stable(version) || runs_here(version)).or_else(|| earlier().next());
        known.map(|version| version.job_modify_index).or(running)
    }

    fn is_lasting_instance(&self, allocation: &Allocation) -> bool {
        allocation.is_current() && self.job.group(&allocation.group).map_or(!allocation.is_terminal(), |group| !group.run_once)
    }

    /// Whether all instances are held, or a step of the release has to run beside a held one.
    fn needs_held_node(&self) -> bool {
        let instances = || self.allocations.iter().filter(|allocation| self.is_lasting_instance(allocation));
        let are_all_held = instances().next().is_some() && instances().all(|instance| self.holds(instance.node_id));
        let binds_step = |instance: &Arc<Allocation>| {
            let start = self.held.get(&instance.node_id).and_then(|held| held.hold.start_index);
            let Some(own) = self.job.group(&instance.group) else { return false };
            start.is_some_and(|start| start < self.job.job_modify_index)
                && self.job.groups.iter().any(|step| step.run_once && self.run_together(own, step))
        };
        are_all_held || (!self.job.has_steps_per_node() && instances().any(binds_step))
    }

    fn run_together(&self, one: &TaskGroup, other: &TaskGroup) -> bool {
        let share_volume = one.volumes.values().any(|own| other.volumes.values().any(|theirs| own.source == theirs.source));
        share_volume || (self.job.keeps_on_its_node(&one.name) && self.job.keeps_on_its_node(&other.name))
    }

    /// Whether a hold keeps the newest version from the node.
    pub fn holds(&self, node: NodeId) -> bool {
        self.held.contains_key(&node)
    }

    /// When the first hold expires that keeps the newest version from a node.
    pub fn next_release(&self) -> Option<Timestamp> {
        self.held.values().map(|held| held.hold.until).min()
    }

    /// Whether the newest version may change or stop this instance.
    pub fn turn(&self, allocation: &Allocation) -> Turn {
        if self.is_postponed || self.holds(allocation.node_id) || self.has_newest_failed_on(allocation.node_id) {
            return Turn::LeftOut;
        }
        let Some(stages) = self.stages else { return Turn::Now };
        // The stages do not list the failed instances of a renamed group, so the node decides.
        let is_unlisted = allocation.is_client_terminal() && self.job.group(&allocation.group).is_none();
        if is_unlisted && self.view.node(allocation.node_id).is_some_and(|node| self.older_on(&node).is_some()) {
            return Turn::Later;
        }
        stages.turn(allocation.id)
    }

    /// Whether a held instance may count for the newest version, because its group has not changed. Other groups may depend on that.
    pub fn is_untouched(&self, allocation: &Allocation, group: &TaskGroup) -> bool {
        let is_same = |old: &TaskGroup| TaskGroup { count: group.count, scaling: group.scaling.clone(), ..old.clone() } == *group;
        let is_only_held = self.stages.is_none() && !self.is_postponed && !self.has_gone_back(allocation.node_id);
        is_only_held && self.view.job_spec(&allocation.job).is_some_and(|old| old.group(&group.name).is_some_and(is_same))
    }

    /// The version for a new instance on this node, unless it is the newest.
    pub fn older_on(&self, node: &Node) -> Option<JobRef> {
        self.older_of(node, None)
    }

    /// The same for one group. After a revert, the groups of a node may have different versions.
    pub fn older_for(&self, node: &Node, group: &TaskGroup) -> Option<JobRef> {
        self.older_of(node, Some(&group.name))
    }

    fn older_of(&self, node: &Node, group: Option<&str>) -> Option<JobRef> {
        if let Some(revert) = self.reverts.get(&node.id) {
            return Some(revert.restored.reference());
        }
        let held = self.held.get(&node.id).map(|held| held.version.reference());
        let allowed = held.or_else(|| self.stages?.older_version(node, self.now).cloned())?;
        let of_data = self.version_of_former_boxes(node, group).filter(|version| version.modify_index > allowed.modify_index);
        Some(of_data.unwrap_or(allowed)).filter(|version| *version != self.job.reference())
    }

    /// A box has the data of the boxes that it has replaced. So it gets no older version than theirs, which may have migrated that data.
    fn version_of_former_boxes(&self, node: &Node, group: Option<&str>) -> Option<JobRef> {
        let is_meant = |row: &Arc<Allocation>| {
            let is_lasting = self.job.group(&row.group).is_some_and(|own| !own.run_once);
            let has_gone_back = row.is_reverted() || row.is_abandoned_by_node();
            row.job.key == self.job.key && is_lasting && !has_gone_back && group.is_none_or(|name| *row.group == *name)
        };
        let allocations = self.view.former_boxes(node).into_iter().flat_map(|former| self.view.allocations_on_node(former));
        allocations.filter(is_meant).map(|row| row.job.clone()).max_by_key(|version| version.modify_index)
    }

    /// The version in which an instance returns after the restore or move of its volume, if a newer one has to wait for a window.
    pub fn after_interruption<'r>(&self, stopped: &'r Allocation) -> Option<&'r JobRef> {
        let staging = self.job.staging.as_ref()?;
        let has_windows = staging.all_stages().iter().any(|stage| !staging.windows_of(stage).is_empty());
        let must_wait = has_windows && self.stages.is_some() && !is_automatic_revert(self.job);
        let is_interrupted = StopReason::of(stopped) == Some(StopReason::VolumeTaken);
        (must_wait && is_interrupted && is_outdated(self.view, self.job, &stopped.job)).then_some(&stopped.job)
    }

    /// Whether the group exists only in versions that wait for the end of a hold.
    pub fn is_unreleased(&self, group: &TaskGroup) -> bool {
        self.is_postponed && (group.run_once || self.held.values().all(|held| held.version.group(&group.name).is_none()))
    }

    /// The nodes that may get an instance of `group`, which belongs to `version`. `None`: all nodes.
    pub fn nodes_for(&self, version: &Job, group: &TaskGroup) -> Option<AllowedNodes> {
        let is_change = |held: &Job| {
            held.job_modify_index < version.job_modify_index
                && (group.run_once || difference(self.view, version, &held.reference(), group) == Difference::Destructive)
        };
        let excluded: BTreeSet<NodeId> = self.held.iter().filter(|(_, held)| is_change(&held.version)).map(|(id, _)| *id).collect();
        (!excluded.is_empty()).then_some(AllowedNodes::Except(excluded))
    }

    /// The version for an instance that has found no place but on one of these held nodes. `None` if their versions lack the group.
    pub fn fallback(&self, nodes: &BTreeSet<NodeId>, group: &TaskGroup) -> Option<JobRef> {
        let oldest = nodes.iter().filter_map(|node| self.held.get(node)).min_by_key(|held| held.version.job_modify_index)?;
        oldest.version.group(&group.name).map(|_| oldest.version.reference())
    }

    /// An instance with data gets no older version than its last one, which may have migrated that data. `None` is the newest version.
    pub fn not_before_data(&self, older: JobRef, group: &TaskGroup, last: Option<&Allocation>) -> Option<JobRef> {
        let later = last.filter(|last| has_data(group) && last.job.modify_index > older.modify_index);
        Some(later.map_or(older, |last| last.job.clone())).filter(|version| *version != self.job.reference())
    }

    /// The latest allocation of each instance of a group.
    pub fn last_allocations(&self, group: &TaskGroup) -> BTreeMap<u32, &Allocation> {
        let mut own: Vec<_> = self.allocations.iter().filter(|other| other.group == group.name && !other.is_canary()).collect();
        own.sort_by_key(|allocation| allocation.create_index);
        own.into_iter().map(|allocation| (allocation.index, &**allocation)).collect()
    }
}

pub fn has_data(group: &TaskGroup) -> bool {
    !group.volumes.is_empty() || group.ephemeral_disk.sticky || group.tasks.iter().any(Task::keeps_volumes)
}

/// Whether a version differs from the newest in more than counts.
pub fn is_outdated(view: &dyn StateView, job: &Job, version: &JobRef) -> bool {
    let is_alike = |old: Arc<Job>| {
        job.differs_only_in_counts(&Job { staging: job.staging.clone(), ..Job::clone(&old) })
            && job.groups.iter().all(|group| difference(view, job, version, group) != Difference::Destructive)
    };
    *version != job.reference() && !view.job_spec(version).is_some_and(is_alike)
}

/// An automatic revert is a copy of a stable version, which the state may have dropped since.
pub fn has_been_stable(version: &Job) -> bool {
    version.stable || is_automatic_revert(version)
}

pub fn is_automatic_revert(version: &Job) -> bool {
    version.is_automatic_revert()
}

/// Whether the newest version has been stable, now or under an earlier number. It then needs no canary, stage or promotion.
pub fn is_proved(view: &dyn StateView, job: &Job) -> bool {
    let is_original = |old: &Arc<Job>| has_been_stable(old) && !old.stop && !is_outdated(view, job, &old.reference());
    has_been_stable(job) || view.job_versions(&job.key).iter().any(is_original)
}
