//! Converts the status of steps.

use crate::types::step::{Step, StepDependency};
use pannier_model::workflow::{DependencyStatus, StepStatus};

impl From<StepStatus> for Step {
    fn from(status: StepStatus) -> Self {
        Self {
            group: status.group.to_string(),
            state: status.state.into(),
            is_failure: status.is_failure,
            reason: status.reason,
            depends_on: status.depends_on.iter().map(StepDependency::from).collect(),
            runs_to_end: status.runs_to_end,
            count: status.count,
            running: status.running,
            succeeded: status.succeeded,
            failed: status.failed,
            started_at: status.started_at.unwrap_or_default().0,
            finished_at: status.finished_at.unwrap_or_default().0,
            outputs: status.outputs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        }
    }
}

impl From<&DependencyStatus> for StepDependency {
    fn from(status: &DependencyStatus) -> Self {
        Self {
            group: status.dependency.group.to_string(),
            job: status.dependency.job.as_deref().unwrap_or_default().to_owned(),
            condition: status.condition.name().to_owned(),
            is_met: status.is_met,
        }
    }
}
