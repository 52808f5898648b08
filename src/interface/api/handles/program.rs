//! The agent's program file.

use std::path::PathBuf;

use axum::BoxError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

/// The content of a program file, as a stream.
pub type ProgramContent = BoxStream<'static, Result<Bytes, BoxError>>;

/// The program that the agent runs.
#[derive(Clone, Debug, Default)]
pub struct ProgramState {
    pub path: PathBuf,
    /// SHA-256 in hexadecimal.
    pub checksum: String,
    pub ready: bool,
    /// Why it cannot be replaced.
    pub problem: Option<String>,
    /// Why the last replacement was reverted.
    pub taken_back: Option<String>,
}

/// Why a program was refused. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProgramRefused(pub String);

/// Replaces the program of a running agent.
pub trait ProgramHandle: Send + Sync + 'static {
    fn state(&self) -> BoxFuture<'_, ProgramState>;

    /// Checks the checksum, tries the program on this machine, and restarts the agent with it.
    fn replace(&self, checksum: String, content: ProgramContent) -> BoxFuture<'_, Result<(), ProgramRefused>>;
}
