//! An index of the deployments that controllers watch, so that their rounds do not read those that have succeeded.

use std::sync::Arc;

use imbl::OrdSet;

use crate::{State, visits};
use pannier_model::{Deployment, DeploymentId, DeploymentStatus};

/// It is updated together with the rows, and no snapshot contains it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct DeploymentIndex {
    running: OrdSet<DeploymentId>,
    failed: OrdSet<DeploymentId>,
}

impl DeploymentIndex {
    /// To be called when a deployment was inserted, replaced or removed.
    pub(crate) fn index(&mut self, before: Option<&Deployment>, after: Option<&Deployment>) {
        if before.map(|row| row.status) == after.map(|row| row.status) {
            return;
        }
        if let Some(row) = before
            && let Some(ids) = self.ids_with(row.status)
        {
            ids.remove(&row.id);
        }
        if let Some(row) = after
            && let Some(ids) = self.ids_with(row.status)
        {
            ids.insert(row.id);
        }
    }

    fn ids_with(&mut self, status: DeploymentStatus) -> Option<&mut OrdSet<DeploymentId>> {
        match status {
            DeploymentStatus::Running => Some(&mut self.running),
            DeploymentStatus::Failed => Some(&mut self.failed),
            DeploymentStatus::Paused | DeploymentStatus::Successful | DeploymentStatus::Cancelled => None,
        }
    }
}

impl State {
    /// The deployments with the status `Running`, by id.
    pub fn running_deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployment_index.running.iter().inspect(visits::note).filter_map(|id| self.deployments.get(id))
    }

    /// The deployments with the status `Failed`, by id.
    pub fn failed_deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployment_index.failed.iter().inspect(visits::note).filter_map(|id| self.deployments.get(id))
    }
}
