//! Rows that a path names by their id. The rights for such a row are those for its job, which only the state knows.

use std::fmt;

use crate::{allocations, deployments, evaluations, scaling};
use pannier_model::{AllocId, DeploymentId, EvalId, JobKey, PolicyId};
use pannier_state::State;

#[derive(Clone, Copy)]
pub enum OwnedRow {
    Allocation(AllocId),
    Evaluation(EvalId),
    Deployment(DeploymentId),
    ScalingPolicy(PolicyId),
}

impl OwnedRow {
    /// `None` if there is no such row.
    pub fn job(self, state: &State) -> Option<&JobKey> {
        match self {
            Self::Allocation(id) => state.allocation(id).map(|row| &row.job.key),
            Self::Evaluation(id) => state.evaluation(id).map(|row| &row.job),
            Self::Deployment(id) => state.deployment(id).map(|row| &row.job.key),
            Self::ScalingPolicy(id) => {
                let job = state
                    .jobs()
                    .find(|job| job.groups.iter().any(|group| group.scaling.is_some() && scaling::id_of(&job.key, &group.name) == id));
                job.map(|job| &job.key)
            }
        }
    }

    /// The text that the handlers send for an unknown id.
    pub fn not_found(self) -> &'static str {
        match self {
            Self::Allocation(_) => allocations::NOT_FOUND,
            Self::Evaluation(_) => evaluations::NOT_FOUND,
            Self::Deployment(_) => deployments::NOT_FOUND,
            Self::ScalingPolicy(_) => scaling::NOT_FOUND,
        }
    }
}

impl fmt::Display for OwnedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Allocation(id) => write!(f, "allocation {id}"),
            Self::Evaluation(id) => write!(f, "evaluation {id}"),
            Self::Deployment(id) => write!(f, "deployment {id}"),
            Self::ScalingPolicy(id) => write!(f, "scaling policy {id}"),
        }
    }
}
