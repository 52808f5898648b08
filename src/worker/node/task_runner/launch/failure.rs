//! Why a launch has failed, and whether another attempt may succeed.

use crate::network::alloc_network::AllocNetworkError;
use crate::task_runner::event::FailureKind;
use crate::tasks::templates::TemplateError;
use pannier_runtime::driver::StartError;
use pannier_runtime::user::UserError;

/// Why a task did not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaunchFailure {
    pub kind: FailureKind,
    pub permanent: bool,
    pub problem: String,
}

impl LaunchFailure {
    pub(in crate::task_runner) fn permanent(kind: FailureKind, problem: impl Into<String>) -> Self {
        Self { kind, permanent: true, problem: problem.into() }
    }

    pub(in crate::task_runner) fn transient(kind: FailureKind, problem: impl Into<String>) -> Self {
        Self { kind, permanent: false, problem: problem.into() }
    }
}

impl From<StartError> for LaunchFailure {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Permanent(problem) => Self::permanent(FailureKind::Driver, problem),
            StartError::Transient(problem) | StartError::Unreachable(problem) | StartError::NoRoom(problem, _) => {
                Self::transient(FailureKind::Driver, problem)
            }
        }
    }
}

impl From<TemplateError> for LaunchFailure {
    fn from(error: TemplateError) -> Self {
        match error.is_permanent() {
            true => Self::permanent(FailureKind::Validation, error.to_string()),
            false => Self::transient(FailureKind::Setup, error.to_string()),
        }
    }
}

impl From<UserError> for LaunchFailure {
    fn from(error: UserError) -> Self {
        match error.is_permanent() {
            true => Self::permanent(FailureKind::Validation, error.to_string()),
            false => Self::transient(FailureKind::Setup, error.to_string()),
        }
    }
}

impl From<AllocNetworkError> for LaunchFailure {
    fn from(error: AllocNetworkError) -> Self {
        match error {
            AllocNetworkError::Invalid(problem) => Self::permanent(FailureKind::Validation, problem),
            other => Self::transient(FailureKind::Setup, other.to_string()),
        }
    }
}

pub(super) fn invalid(problem: String) -> LaunchFailure {
    LaunchFailure::permanent(FailureKind::Validation, problem)
}
