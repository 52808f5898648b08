//! The agent as a process: its properties and its log.

use tokio::sync::mpsc;

use super::{KeptPrograms, ProgramHandle};
use pannier_util::clock::Timestamp;

/// The agent that serves the API.
pub trait AgentHandle: Send + Sync + 'static {
    fn description(&self) -> AgentDescription;

    /// New log lines of `level` and above. The agent never waits for a slow reader: it drops lines instead.
    fn log_lines(&self, level: LogLevel) -> mpsc::Receiver<LogLine>;

    fn program(&self) -> &dyn ProgramHandle;

    fn kept_programs(&self) -> Option<&KeptPrograms> {
        None
    }

    /// Ends the access that all users of this machine have without a token. Idempotent.
    ///
    /// # Errors
    /// The agent restricts nobody, or cannot store the change.
    fn restrict_local_users(&self) -> Result<(), RestrictError> {
        Err(RestrictError::AccessControlIsOff)
    }
}

/// Why the users of a machine keep their access.
#[derive(Debug, thiserror::Error)]
pub enum RestrictError {
    #[error("this agent admits every user: start it without -dev, and without `acl {{ enabled = false }}`")]
    AccessControlIsOff,
    #[error("the change cannot be stored in the data directory: {0}")]
    Storage(#[from] std::io::Error),
}

/// Properties that do not change while the agent runs.
#[derive(Clone, Debug, Default)]
pub struct AgentDescription {
    pub name: String,
    pub region: String,
    pub datacenter: String,
    pub version: String,
    pub started_at: Timestamp,
    /// `ip:port` of the HTTP API for other machines.
    pub http_address: String,
    /// `ip:port` of the RPC for other machines.
    pub rpc_address: String,
    pub server_enabled: bool,
    pub client_enabled: bool,
    /// The issuer in the identities of workloads.
    pub oidc_issuer: Option<String>,
    /// The effective configuration without secrets, with Nomad's names.
    pub config: serde_json::Map<String, serde_json::Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

impl LogLevel {
    /// Parses the name of a level, in upper or lower case.
    pub fn parse(name: &str) -> Option<Self> {
        [("trace", Self::Trace), ("debug", Self::Debug), ("info", Self::Info), ("warn", Self::Warn), ("error", Self::Error)]
            .into_iter()
            .find(|(text, _)| text.eq_ignore_ascii_case(name))
            .map(|(_, level)| level)
    }
}

/// One line of the agent's log, as text and as JSON. Neither ends with a line feed.
#[derive(Clone, Debug)]
pub struct LogLine {
    pub level: LogLevel,
    pub text: String,
    pub json: String,
}
