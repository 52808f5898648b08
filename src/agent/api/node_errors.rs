//! Converts the errors of the node to those of the API.

use pannier_api::handles;
use pannier_node::NodeError;
use pannier_runtime::exec::ExecError;

pub(crate) fn error_of(error: NodeError) -> handles::NodeError {
    match error {
        NodeError::UnknownAllocation(id) => handles::NodeError::UnknownAllocation(id.to_string()),
        NodeError::UnknownTask { task, .. } => handles::NodeError::UnknownTask(task),
        NodeError::NotMoving(_) => handles::NodeError::FileNotFound(error.to_string()),
        NodeError::TaskNotRunning(_)
        | NodeError::NothingRuns(_)
        | NodeError::NeedsServers { .. }
        | NodeError::NoTaskNamed(_)
        | NodeError::Ending(_)
        | NodeError::StillRuns(_)
        | NodeError::VolumeInUse(_)
        | NodeError::BadSignal(_)
        | NodeError::Exec(ExecError::NotRunning | ExecError::Unsupported) => handles::NodeError::Invalid(error.to_string()),
        other => handles::NodeError::Internal(other.to_string()),
    }
}
