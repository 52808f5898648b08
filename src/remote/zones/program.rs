//! An operator's program as a provider: `get NAME. TYPE` prints the values, and `set NAME. TYPE TTL VALUE...` replaces them.
//!
//! Only addresses, aliases and texts are asked for, so MX records and delegations are not seen.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tracing::warn;

use crate::contents::Change;
use crate::{Kind, RecordSet, ZoneError, failed};

const TIMEOUT: Duration = Duration::from_secs(30);

/// How many bytes from the end of the error output are logged.
const MAX_OUTPUT: usize = 2000;

pub(crate) async fn get(path: &Path, name: &str, kind: Kind) -> Result<RecordSet, ZoneError> {
    // Programs need to know only four types.
    if !kind.has_values() {
        return Ok(RecordSet::default());
    }
    let output = run(path, &["get", &format!("{name}."), kind.name()], TIMEOUT).await.map_err(failed)?;
    let values = output.lines().map(str::trim).filter(|line| !line.is_empty()).map(|line| kind.read(line)).collect();
    Ok(RecordSet { values, ..RecordSet::default() })
}

pub(crate) async fn set(path: &Path, change: &Change) -> Result<(), ZoneError> {
    let name = format!("{}.", change.name);
    let ttl = change.ttl().to_string();
    let ending = if change.kind == Kind::Cname { "." } else { "" };
    let values: Vec<String> = change.new.values.iter().map(|value| format!("{value}{ending}")).collect();
    let arguments: Vec<&str> = ["set", &name, change.kind.name(), &ttl].into_iter().chain(values.iter().map(String::as_str)).collect();
    run(path, &arguments, TIMEOUT).await.map(drop).map_err(failed)
}

/// Runs a program of the operator, and returns its output. Its error output only goes to the log, because other users see the error.
pub async fn run(path: &Path, arguments: &[&str], limit: Duration) -> Result<String, String> {
    let mut command = Command::new(path);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let describe = |problem: String| format!("the program {} {problem}", path.display());
    let child = command.spawn().map_err(|error| describe(format!("cannot be started, but every server needs it: {error}")))?;
    let output = tokio::time::timeout(limit, child.wait_with_output()).await;
    let output = output.map_err(|_| describe(format!("has not ended within {} s", limit.as_secs())))?;
    let output = output.map_err(|error| describe(format!("was lost: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr[output.stderr.len().saturating_sub(MAX_OUTPUT)..]);
    warn!(program = %path.display(), arguments = ?arguments.iter().take(2).collect::<Vec<_>>(), output = ?text.trim(), "a program has failed");
    Err(describe(format!("has failed ({}): its error output is in the leader's log", output.status)))
}
