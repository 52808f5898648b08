//! Builds the effective configuration from files and flags. Files are in HCL or JSON with Nomad's names. For a directory, its `.hcl` and
//! `.json` files are read in the order of their names. Later files take precedence over earlier ones, and flags over all files.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::config::{AgentConfig, DEFAULT_DATA_DIR, DEFAULT_RPC_PORT};
use super::roles::{self, DisabledRoles};
use super::unobeyed::{self, Ignored};
use super::{config_address, nomad_keys};
use crate::AgentError;
use pannier_auth::JoinTokenText;
use pannier_cli::AgentArgs;
use pannier_config::reading::{self, Step, WrongField};
use pannier_config::{ConfigText, Diagnostic};
use pannier_model::security::Role;
use pannier_tls::Credentials;
use pannier_util::text_file;

/// At most this many mistakes are reported at once.
const MAX_PROBLEMS: usize = 20;

/// Defaults, then files in order, then flags.
pub fn load(args: &AgentArgs) -> Result<AgentConfig, AgentError> {
    // The data directory says which settings stay ignored, and the files say where it is.
    let lenient = load_ignoring(args, &Ignored::All)?;
    if lenient.ignored.is_empty() {
        return Ok(lenient);
    }
    let mut config = load_ignoring(args, &Ignored::in_data_dir(lenient.data_dir.as_deref()))?;
    let why = format!("ignored since before 0.19; delete its line from {} in the data directory to change that", unobeyed::IGNORED_FILE);
    config.unused.extend(config.ignored.iter().map(|name| format!("{name} ({why})")));
    Ok(config)
}

fn load_ignoring(args: &AgentArgs, ignored: &Ignored) -> Result<AgentConfig, AgentError> {
    let mut config = if args.dev { AgentConfig::dev() } else { AgentConfig::default() };
    // Only a file that says `enabled = false` changes the roles in this copy.
    let mut with_all_roles = AgentConfig::default();
    (with_all_roles.server.enabled, with_all_roles.client.enabled) = (true, true);
    let mut problems = Vec::new();
    for path in args.config.iter().map(|path| files_of(path)).collect::<Result<Vec<_>, _>>()?.into_iter().flatten() {
        let name = path.display().to_string();
        let text = text_file::read(&path).map_err(|error| wrong(&path, &error.to_string()))?;
        problems.extend(apply_text(&mut config, &text, &name, ignored));
        apply_text(&mut with_all_roles, &text, &name, ignored);
    }
    if !problems.is_empty() {
        return Err(AgentError::Configuration(problems.iter().map(|problem| without_secrets(&problem.render(false))).collect()));
    }
    config.cluster.join = config.servers_in_files();
    if args.dev {
        // The file may be written for other machines, but a dev agent is always both server and client.
        config.server.enabled = true;
        config.client.enabled = true;
        if config.server.bootstrap_expect > 1 || !config.cluster.join.is_empty() {
            config.unused.push("other servers (a dev agent is alone)".to_owned());
        }
        config.server.bootstrap_expect = 1;
        config.cluster.join.clear();
    }
    apply_flags(&mut config, args)?;
    if let Some(address) = config.advertise.rpc.as_mut().filter(|address| address.port() == 0) {
        address.set_port(config.ports.rpc.unwrap_or(DEFAULT_RPC_PORT));
    }
    if !config.dev {
        let data_dir = config.data_dir.get_or_insert_with(|| DEFAULT_DATA_DIR.into()).clone();
        // An unreadable directory would otherwise look like a missing one.
        if let Err(error) = fs::read_dir(data_dir.join("server"))
            && error.kind() == std::io::ErrorKind::PermissionDenied
        {
            let problem = format!(
                "{}: {error}: start the agent as the user that it was first started as, or choose another -data-dir",
                data_dir.display()
            );
            return Err(AgentError::Configuration(vec![problem]));
        }
        let disabled = DisabledRoles { server: !with_all_roles.server.enabled, client: !with_all_roles.client.enabled };
        if disabled.server && !config.server.enabled && data_dir.join(crate::storage::layout::FETCHED_STATE).exists() {
            let problem = "`operator recover` has made this machine a server: remove `enabled = false` from its `server` block";
            return Err(AgentError::Configuration(vec![problem.to_owned()]));
        }
        roles::restore(&mut config, args, disabled, &data_dir);
        let credentials = Credentials::load(&data_dir.join("server/tls")).ok().flatten();
        config.cluster.known_by = credentials.map_or_else(Vec::new, |credentials| pannier_tls::addresses(&credentials.certificate));
    }
    Ok(config)
}

fn wrong(path: &Path, problem: &str) -> AgentError {
    AgentError::Configuration(vec![format!("{}: {problem}", path.display())])
}

fn files_of(path: &Path) -> Result<Vec<PathBuf>, AgentError> {
    let metadata = fs::metadata(path).map_err(|error| wrong(path, &error.to_string()))?;
    if !metadata.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).map_err(|error| wrong(path, &error.to_string()))?;
    let mut files: Vec<PathBuf> =
        entries.filter_map(|entry| Some(entry.ok()?.path())).filter(|file| text_file::has_extension(file, &["hcl", "json"])).collect();
    files.sort();
    Ok(files)
}

/// Whether a file says `volumes { enabled = false }`, in any of its spellings. Unlike the default, that also applies to root.
fn forbids_paths(config: &AgentConfig, file: &Value) -> bool {
    let mut trial = config.clone();
    trial.plugin.docker.config.volumes.enabled = true;
    reading::merge_weakly(&mut trial, file).is_ok() && !trial.plugin.docker.config.volumes.enabled
}

/// Whether a file says which privileges containers get. Unlike the defaults, that also applies to root.
fn decides_privileges(config: &AgentConfig, file: &Value) -> bool {
    let standard = AgentConfig::default().plugin.docker.config.allow_caps;
    // A setting of the file has the same value afterwards, whichever it had before.
    let [from_closed, from_open] = [(false, standard.without(standard)), (true, standard)].map(|(is_allowed, capabilities)| {
        let mut trial = config.clone();
        let docker = &mut trial.plugin.docker.config;
        (docker.allow_privileged, docker.allow_seccomp_profiles, docker.allow_caps) = (is_allowed, is_allowed, capabilities);
        reading::merge_weakly(&mut trial, file).ok().map(|()| trial.plugin.docker.config)
    });
    from_closed.zip(from_open).is_some_and(|(one, other)| {
        one.allow_privileged == other.allow_privileged
            || one.allow_seccomp_profiles == other.allow_seccomp_profiles
            || one.allow_caps == other.allow_caps
    })
}

/// Applies the text of a file. Returns everything that is wrong with it; in that case `config` is unchanged.
fn apply_text(config: &mut AgentConfig, text: &str, name: &str, ignored: &Ignored) -> Vec<Diagnostic> {
    let read = ConfigText::read(text, name).and_then(|source| Ok((source.value()?, source)));
    let (mut value, source) = match read {
        Ok(read) => read,
        Err(problems) => return problems,
    };
    let (ignored, refusals) = unobeyed::remove(&mut value, ignored);
    let unused = nomad_keys::remove_unused(&mut value);
    let mut problems: Vec<_> = refusals.iter().map(|refusal| source.diagnostic(refusal)).collect();
    loop {
        let mut changed = config.clone();
        if forbids_paths(config, &value) {
            changed.plugin.docker.config.volumes.operator_paths = false;
            // A privileged container reaches all paths.
            changed.plugin.docker.config.operator_privileges = false;
        }
        if decides_privileges(config, &value) {
            changed.plugin.docker.config.operator_privileges = false;
        }
        match reading::merge_weakly(&mut changed, &value).and_then(|()| check(&changed)) {
            Ok(()) if problems.is_empty() => {
                *config = changed;
                config.unused.extend(unused);
                config.ignored.extend(ignored);
                return problems;
            }
            Ok(()) => return problems,
            Err(wrong) => {
                problems.push(source.diagnostic(&wrong));
                // Without this value, the next attempt finds the next mistake.
                if problems.len() >= MAX_PROBLEMS || !remove(&mut value, &wrong.path.0) {
                    return problems;
                }
            }
        }
    }
}

/// Finds contradictions between blocks.
fn check(config: &AgentConfig) -> Result<(), WrongField> {
    if config.tls.verify_https_client && !config.needs_token() {
        let problem = "clients of the HTTP API are known by their token; leave out `acl { enabled = false }`";
        return Err(WrongField::at("tls.verify_https_client", problem));
    }
    Ok(())
}

/// Removes the value at a path, or the innermost part of the path that exists. Returns whether anything was removed.
fn remove(value: &mut Value, path: &[Step]) -> bool {
    let Some((Step::Field(name), rest)) = path.split_first() else { return false };
    let Value::Object(members) = value else { return false };
    let Some(name) = members.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned() else { return false };
    members.get_mut(&name).is_some_and(|inner| remove(inner, rest)) || members.shift_remove(&name).is_some()
}

/// Errors quote the line that they are about, which may contain a secret.
fn without_secrets(text: &str) -> String {
    let is_secret = |line: &str| line.contains('|') && ["encrypt", "password", "token", "secret"].iter().any(|word| line.contains(word));
    let shown = |line: &str| if is_secret(line) { "(a line with a secret)".to_owned() } else { line.to_owned() };
    text.lines().map(shown).collect::<Vec<_>>().join("\n")
}

fn set<T>(target: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *target = value;
    }
}

fn apply_flags(config: &mut AgentConfig, args: &AgentArgs) -> Result<(), AgentError> {
    let wrong = |problem: String| AgentError::Configuration(vec![problem]);
    config.server.enabled |= args.server;
    config.client.enabled |= args.client;
    for (flag, given, setting) in [
        ("-data-dir", &args.data_dir, &mut config.data_dir),
        ("-host-volumes-dir", &args.host_volumes_dir, &mut config.client.host_volumes_dir),
        ("-host-volume-plugin-dir", &args.host_volume_plugin_dir, &mut config.client.host_volume_plugin_dir),
    ] {
        if let Some(dir) = given {
            *setting = Some(std::path::absolute(dir).map_err(|error| wrong(format!("{flag} {}: {error}", dir.display())))?);
        }
    }
    if let Some(address) = &args.bind {
        config.bind_addr = Some(config_address::ip(address).map_err(|problem| wrong(format!("-bind: {problem}")))?);
    }
    set(&mut config.ports.http, args.http_port);
    set(&mut config.name, args.node.clone());
    set(&mut config.region, args.region.clone());
    set(&mut config.datacenter, args.dc.clone());
    set(&mut config.log_level, args.log_level.clone());
    config.log_json |= args.log_json;
    if args.acl_enabled {
        config.acl.enabled = Some(true);
    }
    if let Some(key) = &args.encrypt {
        config.server.encrypt = Some(key.0.parse().map_err(|problem| wrong(format!("-encrypt: {problem}")))?);
    }
    if let Some(name) = &args.network_interface {
        config.client.network_interface =
            Some(config_address::expand(name).map_err(|problem| wrong(format!("-network-interface: {problem}")))?);
    }
    if args.ignored_switches || !args.ignored.is_empty() {
        config.unused.push("flags that only Nomad needs, such as -alloc-dir or -rejoin".to_owned());
    }
    set(&mut config.server.bootstrap_expect, args.bootstrap_expect);
    set(&mut config.client.node_class, args.node_class.clone());
    set(&mut config.client.node_pool, args.node_pool.clone());
    set(&mut config.client.cgroup_parent, args.cgroup_parent.clone());
    config.client.memory_total_mb = args.memory_total_mb.or(config.client.memory_total_mb);
    for pair in &args.meta {
        let (key, value) = pair.split_once('=').ok_or_else(|| wrong(format!("-meta {pair:?}: expected NAME=VALUE")))?;
        config.client.meta.insert(key.to_owned(), value.to_owned());
    }
    config.ports.rpc = args.rpc_port.or(config.ports.rpc);
    if let Some(text) = &args.advertise {
        config.advertise.rpc = Some(config_address::with_port(text).map_err(|problem| wrong(format!("-advertise: {problem}")))?);
    }
    config.cluster.bootstrap |= args.bootstrap;
    config.cluster.join.extend(args.retry_join.iter().chain(&args.servers).cloned());
    let joins = !config.dev && !config.cluster.join.is_empty();
    if let Some(token) = join_token(args, joins)? {
        let token: JoinTokenText = token.parse().map_err(|error| wrong(format!("-token: {error}")))?;
        // With `-join` and `-token` alone, the token's role decides.
        if !config.server.enabled && !config.client.enabled {
            match token.role {
                Role::Server => config.server.enabled = true,
                Role::Client => config.client.enabled = true,
            }
        }
        config.cluster.join_token = Some(token);
    }
    Ok(())
}

/// The join token, or the contents of a file for `@path`: every user of the machine can read a command line. The environment variable is
/// used only if this start joins a cluster.
fn join_token(args: &AgentArgs, joins: bool) -> Result<Option<String>, AgentError> {
    let from_environment = || std::env::var("PANNIER_JOIN_TOKEN").ok().filter(|_| joins);
    let Some(text) = args.token.as_ref().map(|text| text.0.clone()).or_else(from_environment).filter(|text| !text.is_empty()) else {
        return Ok(None);
    };
    let Some(path) = text.strip_prefix('@') else { return Ok(Some(text)) };
    if crate::storage::installed_token::is_deleted(path) {
        return Ok(None);
    }
    let read = text_file::read(path).map_err(|error| AgentError::Configuration(vec![format!("-token @{path}: {error}")]))?;
    Ok(Some(read.trim().to_owned()))
}

#[cfg(test)]
#[path = "config_file_tests.rs"]
mod tests;
