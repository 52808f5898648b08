//! Sites, their variables, and the assignments that decide which of these a node gets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::fleet::SITE_KEY;
use crate::security::{ClusterSecurity, Digest, Identity};
use crate::{Constraint, Job, JobRef, Node, NodeId, Operand, Text, VolumeId, variable};
use pannier_util::clock::Timestamp;

/// The path under which a task reads its job's variable for the site of its node. No variable is stored there.
pub const OWN_VARIABLE: &str = "nomad/site";

/// The beginning of the paths `nomad/sites/SITE/JOB`.
pub const VARIABLES: &str = "nomad/sites/";

const MAX_NAME_LENGTH: usize = 63;

/// A place that outlives its boxes. Its members are the nodes with its label, and [`crate::Volume::site`] names its volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub name: Text,
    /// The boxes on which no empty volume is made, because the site's data is on another one.
    pub waiting: BTreeSet<NodeId>,
    /// The boxes that were replaced, or whose site was closed. An entry outlasts the node's row, because a forgotten node may return.
    pub retired: BTreeMap<NodeId, Timestamp>,
    pub replacement: Option<Replacement>,
    pub created_at: Timestamp,
    /// The stops and evaluations that a write causes get this time.
    pub modified_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
    /// The versions that the site gets without waiting for a window, one for each job.
    #[serde(default)]
    pub urgent_versions: Vec<JobRef>,
}

/// An operator's order to give the volumes of one box to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub old: NodeId,
    /// `None`: the next box that joins with an assignment to the site.
    pub new: Option<NodeId>,
    pub started_at: Timestamp,
    /// Why it does not advance. The leader keeps trying.
    pub problem: Option<Text>,
    /// The volumes for which the operator has accepted the newest backup.
    pub from_backups: BTreeSet<VolumeId>,
    /// The volumes that the operator has agreed to start empty.
    pub given_up: BTreeSet<VolumeId>,
    /// The volumes of the new box that have the same names. They are deleted at the start, and can be recovered.
    pub displaced: BTreeSet<VolumeId>,
    /// Whether the old box had an assignment to the site. It gets that back if the replacement is cancelled.
    pub was_assigned: bool,
}

impl Site {
    pub fn new(name: Text, now: Timestamp) -> Self {
        Self {
            name,
            waiting: BTreeSet::new(),
            retired: BTreeMap::new(),
            replacement: None,
            created_at: now,
            modified_at: now,
            create_index: 0,
            modify_index: 0,
            urgent_versions: Vec::new(),
        }
    }

    pub fn retire(&mut self, node: NodeId, now: Timestamp) {
        self.waiting.remove(&node);
        self.retired.entry(node).or_insert(now);
    }

    /// Whether a constraint keeps the group in this site.
    pub fn is_required_by(&self, job: &Job, group: &str) -> bool {
        let is_named = |Constraint { left, operand, right }: &Constraint| {
            let sides: [&str; 2] = [left, right];
            *operand == Operand::Equal && sides.contains(&"${meta.site}") && sides.contains(&&*self.name)
        };
        let Some(group) = job.group(group) else { return false };
        let of_tasks = group.tasks.iter().flat_map(|task| &task.constraints);
        job.constraints.iter().chain(&group.constraints).chain(of_tasks).any(is_named)
    }
}

impl Replacement {
    pub fn new(old: NodeId, now: Timestamp) -> Self {
        let (from_backups, given_up, displaced) = Default::default();
        Self { old, new: None, started_at: now, problem: None, from_backups, given_up, displaced, was_assigned: false }
    }

    pub fn includes(&self, node: NodeId) -> bool {
        self.old == node || self.new == Some(node)
    }
}

/// The sites that an operator has assigned. A node writes its own metadata, so that cannot decide about secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteAssignments {
    /// An entry outlasts the node's row, because a forgotten node may return.
    pub nodes: BTreeMap<NodeId, Text>,
    pub join_tokens: BTreeMap<u128, Text>,
    /// The keys of assigned nodes in a backup. Such a node keeps its site if it joins the recovered cluster with this key.
    pub recovered_keys: BTreeMap<NodeId, Digest>,
}

impl SiteAssignments {
    /// Replaces the site in the node's metadata by the assigned one, so that stages and constraints agree with the variables.
    pub fn label(&self, node: &mut Node) {
        if let Some(site) = self.nodes.get(&node.id) {
            node.meta.insert(SITE_KEY.into(), site.clone());
        }
    }
}

impl ClusterSecurity {
    /// The part that a backup contains. It admits nobody.
    pub fn only_sites(&self) -> Self {
        let mut saved = SiteAssignments::default();
        for (node, site) in &self.sites.nodes {
            let identity = Identity::client(*node);
            if !self.admits(&identity) {
                continue;
            }
            saved.nodes.insert(*node, site.clone());
            let joined_key = self.members.get(&identity).map(|member| &member.key);
            if let Some(key) = joined_key.or_else(|| self.sites.recovered_keys.get(node)) {
                saved.recovered_keys.insert(*node, *key);
            }
        }
        Self { sites: Arc::new(saved), ..Self::default() }
    }

    /// Takes over the assignments of a lost cluster. Those of this cluster win.
    pub fn recover_sites(&mut self, saved: &SiteAssignments) {
        let sites = Arc::make_mut(&mut self.sites);
        for (node, site) in &saved.nodes {
            let key = saved.recovered_keys.get(node);
            let has_other_key = self.members.get(&Identity::client(*node)).is_some_and(|member| key != Some(&member.key));
            if has_other_key || sites.nodes.contains_key(node) {
                continue;
            }
            sites.nodes.insert(*node, site.clone());
            if let Some(key) = key {
                sites.recovered_keys.insert(*node, *key);
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid site {0:?}: use 1 to {MAX_NAME_LENGTH} letters, digits, '-', '_', '~' and '.'")]
pub struct InvalidSite(String);

/// Accepts a name that can be one part of a variable's path.
pub fn parse_name(name: &str) -> Result<Text, InvalidSite> {
    if name.len() > MAX_NAME_LENGTH || name.contains('/') || variable::check_path(&variable_path(name, "job")).is_err() {
        return Err(InvalidSite(name.to_owned()));
    }
    Ok(name.into())
}

/// `owner` is the id of a job, or the name of a project.
pub fn variable_path(site: &str, owner: &str) -> String {
    format!("{VARIABLES}{site}/{owner}")
}

/// The site and the owner in the path of a site's variable.
pub fn split_path(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix(VARIABLES)?.split_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_part_of_a_path() {
        assert!(parse_name("shop-17").is_ok());
        for name in ["", "a/b", "..", "a b", &"x".repeat(64)] {
            assert!(parse_name(name).is_err(), "{name}");
        }
    }
}
