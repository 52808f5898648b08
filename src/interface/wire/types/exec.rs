//! Messages of a session with a command inside a task. Each is a JSON object, sent as a text message of a WebSocket or as a line of a body.

use serde::{Deserialize, Serialize};

/// A message from the client. An empty one is a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecInputFrame {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin: Option<ExecStream>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tty_size: Option<TerminalSize>,
}

/// A message to the client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecOutputFrame {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout: Option<ExecStream>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr: Option<ExecStream>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exited: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<ExecResult>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecStream {
    /// In base64.
    #[serde(with = "super::base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<u8>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub close: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TerminalSize {
    pub height: u16,
    pub width: u16,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecResult {
    pub exit_code: i32,
}
