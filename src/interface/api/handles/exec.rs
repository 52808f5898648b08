//! Commands that run inside a task, as the API sees them.

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::NodeError;
use pannier_model::AllocId;

/// The command, and the task to run it in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecRequest {
    pub alloc: AllocId,
    /// `None` means the only task.
    pub task: Option<String>,
    /// The program and its arguments; never empty.
    pub command: Vec<String>,
    pub has_terminal: bool,
}

/// The input of the command. The command ends when this stream ends.
pub type ExecInputs = BoxStream<'static, ExecInput>;

/// The output of the command. [`ExecOutput::Exited`] is the last item. Dropping the stream ends the command.
pub type ExecOutputs = BoxStream<'static, Result<ExecOutput, NodeError>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecInput {
    Stdin(Bytes),
    CloseStdin,
    /// The size of the terminal's window.
    Resize {
        rows: u16,
        columns: u16,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecOutput {
    Stdout(Bytes),
    Stderr(Bytes),
    Exited(i32),
}
