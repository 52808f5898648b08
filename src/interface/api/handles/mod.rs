//! Traits for the parts of the agent that the HTTP API uses: [`ServerHandle`] for the server, [`NodeApi`] for nodes, [`AgentHandle`] for
//! the agent itself. Handlers use nothing else, so tests can replace all of it.

mod agent;
mod cluster;
mod error;
mod exec;
mod images;
mod kept_programs;
mod logs;
mod node;
mod program;
mod run_output;
mod server;

pub use agent::{AgentDescription, AgentHandle, LogLevel, LogLine, RestrictError};
pub use cluster::{ClusterHandle, ClusterHealth, NewJoinToken, SavedState, ServerHealth};
pub use error::NodeError;
pub use exec::{ExecInput, ExecInputs, ExecOutput, ExecOutputs, ExecRequest};
pub use images::{ImageChunk, NodeImages};
pub use kept_programs::KeptPrograms;
pub use logs::NodeLogs;
pub use node::{
    ByteStream, FileEvent, FileFrame, FileInfo, FrameStream, Instance, LogKind, LogRequest, NodeApi, NodeDirectory, Origin, RemoteNodes,
};
pub use program::{ProgramContent, ProgramDownloads, ProgramHandle, ProgramRefused, ProgramState};
pub use run_output::{ResultError, RunOutput};
pub use server::{Peer, PendingResult, ServerHandle, ServerStatus};

pub use pannier_state::requests::*;
