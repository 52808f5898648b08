//! Calls the operator's program with the arguments of lego's provider `exec`: `present` or `cleanup`, the record's name, and its value.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tracing::warn;

use super::{Action, Record};
use crate::AcmeError;

const TIMEOUT: Duration = Duration::from_secs(120);

/// How many bytes from the end of the error output are logged.
const MAX_OUTPUT: usize = 2000;

pub(super) async fn run(path: &Path, action: Action, record: &Record<'_>) -> Result<(), AcmeError> {
    let verb = match action {
        Action::Add => "present",
        Action::Remove => "cleanup",
    };
    let mut command = Command::new(path);
    command.args([verb, &format!("{}.", record.name), &record.value]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let failed = |problem: String| AcmeError::Dns(format!("the program {} {problem}", path.display()));
    let child = command.spawn().map_err(|error| failed(format!("cannot be started, but every server needs it: {error}")))?;
    let output = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await;
    let output = output.map_err(|_| failed(format!("has not ended within {} s", TIMEOUT.as_secs())))?;
    let output = output.map_err(|error| failed(format!("was lost: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    // The output is for the operator: the owners of jobs see the error.
    let text = String::from_utf8_lossy(&output.stderr[output.stderr.len().saturating_sub(MAX_OUTPUT)..]);
    warn!(program = %path.display(), action = verb, record = %record.name, output = ?text.trim(), "the program for dns-01 has failed");
    Err(failed(format!("has failed ({}): its error output is in the leader's log", output.status)))
}
