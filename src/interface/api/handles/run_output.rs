//! The output of an ended run, as the server reads it.

/// The beginning of each stream of the task that stands for the run.
#[derive(Debug, Default)]
pub struct RunOutput {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    pub is_stdout_cut: bool,
    pub is_stderr_cut: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ResultError {
    /// The node has not kept the result by key.
    #[error("the output is only in the logs of the run")]
    OnlyInLogs,
    /// With a complete message.
    #[error("{0}")]
    Unavailable(String),
}
