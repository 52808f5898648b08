//! Settings of Nomad that restrict or protect, and that the agent cannot obey. It refuses them, so that nobody relies on one.
//!
//! Releases before 0.19 ignored these settings, and the `vault` block. A machine that had one then keeps ignoring it: it must start after
//! the upgrade, and its tasks must keep the secrets that they have in variables.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use serde_json::Value;

use super::nomad_keys;
use crate::storage::layout::VERSION;
use pannier_config::reading::WrongField;
use pannier_util::atomic_file::{self, Durability, Mode};

/// The file in the data directory with the names that stay ignored, one per line.
pub const IGNORED_FILE: &str = "ignored-settings";

const HEADER: &str =
    "# The agent ignores these settings, as before 0.19. Delete lines, not the file: without it, all such settings count as listed.";

const VAULT: &str = "vault";

struct Restriction {
    block: &'static str,
    key: &'static str,
    /// Whether this value asks for more than the agent does anyway.
    restricts: fn(&Value) -> bool,
    way_out: &'static str,
}

const fn restriction(block: &'static str, key: &'static str, restricts: fn(&Value) -> bool, way_out: &'static str) -> Restriction {
    Restriction { block, key, restricts, way_out }
}

const RESTRICTIONS: &[Restriction] = &[
    restriction("", "keyring", names_a_key_service, "the keys of variables are sealed with a file in the data directory of the servers"),
    restriction("", "sentinel", is_on, "use the rules of namespaces, and quotas"),
    restriction("acl", "token_max_expiration_ttl", is_on, "give each token its `-ttl`"),
    restriction("client", "default_ineligible", is_on, "give new nodes a `node_pool` that no job uses"),
    restriction("client", "drain_on_shutdown", is_on, "run `pannier node maintenance` before the agent stops"),
    restriction("client", "node_max_allocs", is_on, "limit the node with `reserved`"),
    restriction("client", "nomad_service_discovery", is_off, "every node registers its services"),
    restriction("client.options", "docker.caps.allowlist", is_on, "use `allow_caps` of the plugin `docker`"),
    restriction("client.options", "docker.caps.whitelist", is_on, "use `allow_caps` of the plugin `docker`"),
    restriction("client.options", "env.blacklist", is_on, "use `denied_envvars` of the plugin `raw_exec`"),
    restriction("client.options", "env.denylist", is_on, "use `denied_envvars` of the plugin `raw_exec`"),
    restriction("client.options", "user.blacklist", is_on, "use `denied_host_uids` of the plugins"),
    restriction("client.options", "user.denylist", is_on, "use `denied_host_uids` of the plugins"),
    restriction("client.template", "function_blacklist", denies_own_function, "templates can run no program and write no file"),
    restriction("client.template", "function_denylist", denies_own_function, "templates can run no program and write no file"),
    restriction("plugin.nomad-device-nvidia.config", "ignored_gpu_ids", is_on, "give jobs a constraint on `${device.ids}`"),
    restriction("plugin.nomad-driver-podman.config.volumes", "enabled", is_off, "the plugin `docker` has the settings for `podman`"),
    restriction("plugin.nvidia-gpu.config", "ignored_gpu_ids", is_on, "give jobs a constraint on `${device.ids}`"),
    restriction("server", "job_max_priority", |value| value.as_u64().is_some_and(|most| most < 100), "priorities go up to 100"),
    restriction("server", "job_max_source_size", |value| value != "1M", "register jobs as JSON, which has no source"),
    restriction("server", "root_key_rotation_threshold", is_on, "run `pannier operator root keyring rotate` from a periodic job"),
    restriction("tls", "tls_cipher_suites", is_on, "the agent offers only ciphers with forward secrecy and authentication"),
    restriction("tls", "tls_min_version", |value| value == "tls13", "the HTTP API accepts TLS 1.2 and 1.3"),
    restriction("ui", "enabled", is_off, "the web interface needs the same tokens as the API"),
];

impl Restriction {
    fn name(&self) -> String {
        if self.block.is_empty() { self.key.to_owned() } else { format!("{}.{}", self.block, self.key) }
    }
}

fn is_off(value: &Value) -> bool {
    *value == false || *value == "false"
}

fn is_on(value: &Value) -> bool {
    !(is_off(value) || *value == 0 || *value == "" || value.as_array().is_some_and(Vec::is_empty))
}

fn is_vault_off(block: &Value) -> bool {
    block.is_object() && !block.get("enabled").is_some_and(is_on)
}

/// The provider `aead` keeps its key in a file, as the agent does.
fn names_a_key_service(value: &Value) -> bool {
    value.as_object().is_none_or(|providers| providers.keys().any(|provider| provider != "aead"))
}

/// Nomad's default list has only functions that do no harm here.
fn denies_own_function(value: &Value) -> bool {
    let is_harmless = |name: &Value| ["executeTemplate", "plugin", "writeToFile"].iter().any(|known| name == known);
    !value.as_array().is_some_and(|names| names.iter().all(is_harmless))
}

/// The names that a machine ignores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ignored {
    All,
    Only(BTreeSet<String>),
}

impl Ignored {
    /// A directory of an earlier release has no list yet.
    pub fn in_data_dir(data_dir: Option<&Path>) -> Self {
        let Some(data_dir) = data_dir else { return Self::Only(BTreeSet::new()) };
        match pannier_util::text_file::read(data_dir.join(IGNORED_FILE)) {
            Ok(text) => Self::Only(
                text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect(),
            ),
            Err(_) if data_dir.join(VERSION).exists() => Self::All,
            Err(_) => Self::Only(BTreeSet::new()),
        }
    }

    fn contains(&self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(name),
        }
    }
}

/// Removes the restrictions from a file's contents, and the `vault` block if it is ignored. Returns the ignored names, and the refusals.
pub fn remove(file: &mut Value, ignored: &Ignored) -> (Vec<String>, Vec<WrongField>) {
    let (mut names, mut refusals) = (Vec::new(), Vec::new());
    // A block that is off has no effect either way, and may be turned on later.
    if ignored.contains(VAULT) && nomad_keys::take(file, "", VAULT).is_some_and(|block| !is_vault_off(&block)) {
        names.push(VAULT.to_owned());
    }
    for restriction in RESTRICTIONS {
        let value = nomad_keys::take(file, restriction.block, restriction.key);
        if !value.is_some_and(|value| !value.is_null() && (restriction.restricts)(&value)) {
            continue;
        }
        let name = restriction.name();
        if ignored.contains(&name) {
            names.push(name);
        } else {
            refusals
                .push(WrongField::at(&name, format!("pannier cannot obey `{}`, so remove it; {}", restriction.key, restriction.way_out)));
        }
    }
    (names, refusals)
}

/// Stores the names that the configuration still has. One that is removed and added again is no longer ignored.
pub fn record(data_dir: &Path, names: &[String]) -> io::Result<()> {
    let names: BTreeSet<String> = names.iter().cloned().collect();
    if data_dir.join(IGNORED_FILE).exists() && Ignored::in_data_dir(Some(data_dir)) == Ignored::Only(names.clone()) {
        return Ok(());
    }
    let text: String = std::iter::once(HEADER.to_owned()).chain(names).map(|line| line + "\n").collect();
    atomic_file::write(&data_dir.join(IGNORED_FILE), text.as_bytes(), Mode::Default, Durability::Synced)
}
