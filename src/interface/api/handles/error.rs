//! Errors of nodes.

/// An error of [`super::NodeApi`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// Clients recognise the text.
    #[error("Unknown allocation {0:?}")]
    UnknownAllocation(String),
    #[error("unknown task name {0:?}")]
    UnknownTask(String),
    #[error("{0}")]
    FileNotFound(String),
    /// The path leaves the allocation's directory, or the file must not be read.
    #[error("{0}")]
    Forbidden(String),
    /// The request is not possible, for example reading a directory, sending an unknown signal, or restarting a task that does not run.
    #[error("{0}")]
    Invalid(String),
    /// The disk has refused a write.
    #[error("{0}")]
    NoRoom(String),
    #[error("{0}")]
    Internal(String),
}
