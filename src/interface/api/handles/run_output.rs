//! The output of an ended run, as the server reads it.

pub use pannier_model::run_result::RunOutput;

#[derive(Debug, thiserror::Error)]
pub enum ResultError {
    /// The node has not kept the result by key.
    #[error("the output is only in the logs of the run")]
    OnlyInLogs,
    /// With a complete message.
    #[error("{0}")]
    Unavailable(String),
}
