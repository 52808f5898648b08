//! Calls external plugins by Nomad's protocol for host volumes. A plugin is a program. Its argument is the operation, variables named
//! `DHV_*` describe the volume, and it prints JSON. Every operation can be repeated.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::Deserialize;
use tokio::process::Command;

use crate::error::VolumeError;
use pannier_model::volume::{MKDIR_PLUGIN, Volume};

const FINGERPRINT_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);

/// The longest message of a plugin that is passed on, in characters.
const MAX_MESSAGE: usize = 500;

/// The plugins of one node.
#[derive(Clone, Debug)]
pub struct Plugins {
    pub directory: PathBuf,
    /// Where plugins may put their volumes.
    pub volumes_dir: PathBuf,
    pub node_pool: String,
}

/// What a plugin prints. Each operation uses some of the fields.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    version: String,
    path: String,
    bytes: u64,
    error: String,
}

impl Plugins {
    /// The names of the programs in the directory. Blocks.
    pub fn names(&self) -> Vec<String> {
        let is_program = |path: &Path| fs::metadata(path).is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0);
        let programs = fs::read_dir(&self.directory).into_iter().flatten().flatten().filter(|entry| is_program(&entry.path()));
        programs.filter_map(|entry| entry.file_name().into_string().ok()).filter(|name| name != MKDIR_PLUGIN).collect()
    }

    /// Returns the plugin's version.
    pub async fn fingerprint(&self, plugin: &str) -> Result<String, VolumeError> {
        let response = self.call(plugin, "fingerprint", Vec::new(), FINGERPRINT_TIMEOUT).await?;
        if response.version.is_empty() {
            return Err(problem(plugin, "must print its version as JSON, such as {\"version\": \"1.0.0\"}".to_owned()));
        }
        Ok(response.version)
    }

    /// Makes a volume, enlarges it, or makes it available again after a reboot. Returns its path and its size in bytes.
    pub async fn create(&self, volume: &Volume) -> Result<(PathBuf, u64), VolumeError> {
        let mut variables = self.variables(volume);
        variables.push(("DHV_CAPACITY_MIN_BYTES", volume.capacity_min.to_string()));
        variables.push(("DHV_CAPACITY_MAX_BYTES", volume.capacity_max.to_string()));
        let response = self.call(&volume.plugin, "create", variables, TIMEOUT).await?;
        if !response.path.starts_with('/') {
            let expected = "must print an absolute path as JSON, such as {\"path\": \"/srv/data\", \"bytes\": 0}";
            return Err(problem(&volume.plugin, expected.to_owned()));
        }
        Ok((response.path.into(), response.bytes))
    }

    /// Removes a volume with its data.
    pub async fn delete(&self, volume: &Volume, path: &str) -> Result<(), VolumeError> {
        let mut variables = self.variables(volume);
        variables.push(("DHV_CREATED_PATH", path.to_owned()));
        self.call(&volume.plugin, "delete", variables, TIMEOUT).await.map(drop)
    }

    /// The variables that `create` and `delete` share. `create` also gets the capacities in bytes, and `delete` gets `DHV_CREATED_PATH`.
    fn variables(&self, volume: &Volume) -> Vec<(&'static str, String)> {
        vec![
            ("DHV_VOLUMES_DIR", self.volumes_dir.display().to_string()),
            ("DHV_PLUGIN_DIR", self.directory.display().to_string()),
            ("DHV_NAMESPACE", volume.namespace.to_string()),
            ("DHV_VOLUME_NAME", volume.name.to_string()),
            ("DHV_VOLUME_ID", volume.id.to_string()),
            ("DHV_NODE_ID", volume.node.to_string()),
            ("DHV_NODE_POOL", self.node_pool.clone()),
            ("DHV_PARAMETERS", serde_json::to_string(&volume.parameters).unwrap_or_default()),
        ]
    }

    async fn call(
        &self,
        plugin: &str,
        operation: &str,
        variables: Vec<(&'static str, String)>,
        timeout: Duration,
    ) -> Result<Response, VolumeError> {
        // The name comes from a user, and must not lead to other programs.
        if !self.names().iter().any(|name| name == plugin) {
            return Err(problem(plugin, format!("is not a program in {}", self.directory.display())));
        }
        let mut command = Command::new(self.directory.join(plugin));
        command.arg(operation).env("DHV_OPERATION", operation).envs(variables);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        let child = command.spawn().map_err(|error| problem(plugin, format!("cannot be started: {error}")))?;
        let group = child.id().and_then(|id| i32::try_from(id).ok());
        let Ok(output) = tokio::time::timeout(timeout, child.wait_with_output()).await else {
            if let Some(group) = group {
                let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
            }
            return Err(problem(plugin, format!("did not finish `{operation}` in {} s", timeout.as_secs())));
        };
        let output = output.map_err(|error| problem(plugin, format!("cannot be read: {error}")))?;
        let response: Response = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if output.status.success() && response.error.is_empty() {
            return Ok(response);
        }
        // Anybody who may read the volume sees the error, so the other output goes only to the log.
        tracing::warn!(plugin, operation, stderr = %String::from_utf8_lossy(&output.stderr), "a volume plugin has failed");
        let reason = match response.error.is_empty() {
            true => format!("{}; the log of the node's agent has its output", output.status),
            false => response.error.chars().take(MAX_MESSAGE).collect(),
        };
        Err(problem(plugin, format!("failed to {operation}: {reason}")))
    }
}

fn problem(plugin: &str, problem: String) -> VolumeError {
    VolumeError::Plugin { plugin: plugin.to_owned(), problem }
}
