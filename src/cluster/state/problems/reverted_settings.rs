//! The variables whose newest version has failed on a node, which has gone back to the values that worked.

use std::collections::BTreeSet;

use crate::State;
use pannier_model::settings::VariableVersion;
use pannier_model::{Allocation, JobKey, NodeId, Text};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RevertedSetting {
    pub job: JobKey,
    pub path: Text,
}

impl State {
    /// The variables whose newest version the node has given up.
    pub fn reverted_settings(&self, node: NodeId) -> Vec<RevertedSetting> {
        let mut reverted = BTreeSet::new();
        for allocation in self.allocations_on_node(node) {
            for version in self.given_up_by(allocation) {
                reverted.insert(RevertedSetting { job: allocation.job.key.clone(), path: version.path.clone() });
            }
        }
        reverted.into_iter().collect()
    }

    /// The versions that a running allocation has given up, and that are still the newest ones.
    pub fn given_up_by<'a>(&'a self, allocation: &'a Allocation) -> impl Iterator<Item = &'a VariableVersion> {
        allocation.endpoints.settings.given_up.iter().filter(move |version| {
            let newest = self.variable(&version.namespace, &version.path);
            !allocation.is_terminal() && newest.is_some_and(|newest| newest.modify_index == version.modify_index)
        })
    }
}
