//! Aliases across nodes. A group with aliases gets an address like a service, but for all ports, and its aliases lead there.

use super::{Caller, GroupKey, ServiceKey};
use crate::{Job, JobKey, JobType, TaskGroup, Text};

/// The only port at the address of a group. It stands for all ports and protocols.
pub const ALL_PORTS: u16 = 0;

/// Entries of [`Caller::names`]. Earlier releases ignore them, and `allow` cannot name them, because they have a space.
const ALIAS: &str = "alias ";
const NETWORK: &str = "network ";
const SCOPE: &str = "scope ";
const ANY_NODE: &str = "any node";
const SPREAD_JOB: &str = "spread job";

impl Job {
    /// Whether the instances of this group run on the job's one node. A group that the job no longer has does so.
    pub fn keeps_on_its_node(&self, group: &str) -> bool {
        self.same_node && self.group(group).is_none_or(|group| !group.any_node)
    }

    /// Whether its groups run on several nodes, and find each other by aliases.
    pub fn spreads_aliases(&self) -> bool {
        self.same_node && self.groups.iter().any(|group| group.any_node) && self.named_groups().next().is_some()
    }

    /// The groups that other nodes can reach by their aliases. Those of a system job lead to the caller's own node.
    pub fn named_groups(&self) -> impl Iterator<Item = &TaskGroup> {
        self.groups.iter().filter(|group| self.has_shared_aliases(group))
    }

    fn has_shared_aliases(&self, group: &TaskGroup) -> bool {
        !matches!(self.job_type, JobType::System | JobType::SysBatch) && group.aliases().next().is_some()
    }
}

impl TaskGroup {
    pub(super) fn network_names(&self) -> impl Iterator<Item = Text> {
        self.container_networks().map(|network| format!("{NETWORK}{}", network.name.to_ascii_lowercase()).into())
    }
}

pub(super) fn names(job: &Job, group: &TaskGroup) -> Vec<Text> {
    if !job.has_shared_aliases(group) {
        return Vec::new();
    }
    let aliases = group.aliases().map(|alias| format!("{ALIAS}{}", alias.to_ascii_lowercase()).into());
    let mut scopes: Vec<Text> = Vec::new();
    for network in group.container_networks() {
        for alias in &network.aliases {
            scopes.push(format!("{SCOPE}{alias} {}", network.name).to_ascii_lowercase().into());
        }
    }
    let mut names: Vec<Text> = aliases.chain(scopes).collect();
    if group.any_node {
        names.push(ANY_NODE.into());
    }
    if job.spreads_aliases() {
        names.push(SPREAD_JOB.into());
    }
    names
}

impl Caller {
    pub fn aliases(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter_map(|name| name.strip_prefix(ALIAS))
    }

    /// Pairs of an alias and a network, for the aliases that only some of its networks know.
    pub fn alias_scopes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.names.iter().filter_map(|name| name.strip_prefix(SCOPE)?.split_once(' '))
    }

    /// The networks of its containers.
    pub fn networks(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter_map(|name| name.strip_prefix(NETWORK))
    }

    pub fn runs_on_any_node(&self) -> bool {
        self.names.iter().any(|name| **name == *ANY_NODE)
    }

    /// See [`Job::spreads_aliases`].
    pub fn is_of_spread_job(&self) -> bool {
        self.names.iter().any(|name| **name == *SPREAD_JOB)
    }
}

impl ServiceKey {
    /// The key of a group's address. Neither the id of a job nor the name of a service has a space.
    pub fn of_group(job: &JobKey, group: &str) -> Self {
        Self { namespace: job.namespace.clone(), name: format!("{} {group}", job.id).into() }
    }

    /// The reverse of [`Self::of_group`].
    pub fn group(&self) -> Option<GroupKey> {
        let (id, group) = self.name.split_once(' ')?;
        Some(GroupKey { job: JobKey::new(self.namespace.clone(), id), group: group.into() })
    }
}
