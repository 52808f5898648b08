//! Runs one plugin.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

use super::CniError;
use crate::attach::INTERFACE;
use crate::namespace;

/// Time-out for a plugin. Some plugins wait for an address from a DHCP server.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub enum Verb {
    Add,
    Check,
    Del,
}

/// The parts of a call that are the same for all plugins of a network.
#[derive(Debug)]
pub struct Call<'a> {
    pub verb: Verb,
    pub alloc: &'a str,
    pub namespace: &'a Path,
    pub arguments: &'a [(String, String)],
    pub directories: &'a [PathBuf],
}

/// Returns the result that the plugin printed, if any. If the future is dropped, the plugin is killed.
pub async fn run(call: &Call<'_>, plugin: &str, input: &Value) -> Result<Option<Value>, CniError> {
    let failed = |reason: String| CniError::Plugin { plugin: plugin.to_owned(), reason };
    let mut command = Command::new(find(call.directories, plugin)?);
    let verb = match call.verb {
        Verb::Add => "ADD",
        Verb::Check => "CHECK",
        Verb::Del => "DEL",
    };
    command.env("CNI_COMMAND", verb).env("CNI_CONTAINERID", call.alloc).env("CNI_IFNAME", INTERFACE);
    // Empty if the namespace no longer exists, for example after a reboot. The plugins then only remove what is outside of it.
    command.env("CNI_NETNS", if namespace::exists(call.namespace) { call.namespace.as_os_str() } else { "".as_ref() });
    command.env("CNI_ARGS", arguments(call.arguments));
    command.env("CNI_PATH", std::env::join_paths(call.directories).unwrap_or_default());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let work = async {
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // Errors are ignored: a plugin that does not read its input gives the reason in its result.
            let _ = stdin.write_all(input.to_string().as_bytes()).await;
        }
        child.wait_with_output().await
    };
    match timeout(TIMEOUT, work).await {
        Ok(Ok(output)) => outcome(&output).map_err(failed),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed(format!("it did not end within {TIMEOUT:?}"))),
    }
}

fn find(directories: &[PathBuf], plugin: &str) -> Result<PathBuf, CniError> {
    // A plugin's type is a file name. It must not point outside of the directories.
    let is_name = !plugin.is_empty() && !plugin.contains('/');
    let found = directories.iter().map(|directory| directory.join(plugin)).find(|path| is_name && path.is_file());
    found.ok_or_else(|| {
        let directories: Vec<String> = directories.iter().map(|directory| directory.display().to_string()).collect();
        CniError::MissingPlugin { plugin: plugin.to_owned(), directories: directories.join(", ") }
    })
}

fn arguments(arguments: &[(String, String)]) -> String {
    // Most plugins know none of these arguments.
    let mut text = "IgnoreUnknown=true".to_owned();
    for (key, value) in arguments {
        let _ = write!(text, ";{key}={value}");
    }
    text
}

fn outcome(output: &Output) -> Result<Option<Value>, String> {
    let printed: Option<Value> = serde_json::from_slice(&output.stdout).ok();
    if output.status.success() {
        return Ok(printed);
    }
    let text_of = |field: &str| printed.as_ref().and_then(|error| error[field].as_str()).filter(|text| !text.is_empty()).map(str::to_owned);
    let reason = [text_of("msg"), text_of("details")].into_iter().flatten().collect::<Vec<_>>().join(": ");
    let log = String::from_utf8_lossy(&output.stderr);
    Err(if reason.is_empty() { format!("{}: {}", output.status, log.trim()) } else { reason })
}
