//! The API's form of the parts of an allocation.

use crate::types::allocation::{AllocationDeploymentStatus, AllocationHealth, DesiredTransition};
use pannier_model::verdict::Verdict;

impl From<&Verdict> for AllocationHealth {
    fn from(verdict: &Verdict) -> Self {
        let status = verdict.name().to_owned();
        match verdict.failure() {
            Some(failure) => Self { status, reason: failure.code().to_owned(), message: failure.to_string() },
            None => Self { status, ..Self::default() },
        }
    }
}

impl From<&pannier_model::allocation::DesiredTransition> for DesiredTransition {
    fn from(transition: &pannier_model::allocation::DesiredTransition) -> Self {
        let set = |flag: bool| flag.then_some(true);
        Self {
            migrate: set(transition.migrate),
            reschedule: set(transition.reschedule),
            force_reschedule: set(transition.force_reschedule),
            no_shutdown_delay: set(transition.no_shutdown_delay),
        }
    }
}

impl From<&pannier_model::allocation::DeploymentHealth> for AllocationDeploymentStatus {
    fn from(health: &pannier_model::allocation::DeploymentHealth) -> Self {
        Self {
            healthy: health.healthy,
            timestamp: health.healthy.map(|_| health.timestamp.rfc3339()),
            canary: health.canary,
            modify_index: health.modify_index,
        }
    }
}
