//! Small queries on the state that several modules need.

use std::sync::Arc;

use crate::State;
use pannier_model::{Deployment, JobKey};

impl State {
    /// The newest deployment of the job by this name.
    pub fn latest_deployment(&self, key: &JobKey) -> Option<&Arc<Deployment>> {
        self.deployments_of_job(key).next_back()
    }
}
