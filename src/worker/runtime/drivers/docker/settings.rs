//! Reads a task's `config`. Every key of Nomad's docker driver is handled here or rejected with a reason in [`super::unsupported`].

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::command::TaskCommand;
use super::health::{self, TaskCheck};
use super::mounts::{self, Mount};
use super::security::Security;
use super::volume_settings::{self, ImageMount, VolumeSetting};
use super::{network, unsupported};
use crate::driver::{ConfigProblem, TaskNetwork};
use crate::drivers::config;
use crate::drivers::limits::Limits;
use crate::drivers::reader::{Reader, inner, pairs, scalar};
use pannier_images::{Credentials, Reference};
use pannier_isolation::Capabilities;
use pannier_isolation::plan::DevicePlan;
use pannier_model::pull_policy::PullRule;
use pannier_model::{ConfigValue, driver_keys, operator_paths};
use pannier_util::builtin::Adjusted;
use pannier_util::byte_size::{self, Notation};

/// The settings of a container.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `None` only if the name has unresolved references.
    pub image: Option<Reference>,
    /// The archive that contains the image, relative to the task's `local` directory.
    pub load: Option<PathBuf>,
    pub credentials: Option<Credentials>,
    pub auth_soft_fail: bool,
    pub force_pull: bool,
    /// `pull_policy`.
    pub pull_rule: Option<PullRule>,
    pub pull_timeout: Option<Duration>,
    pub command: TaskCommand,
    pub work_dir: Option<PathBuf>,
    pub network: TaskNetwork,
    pub hostname: Option<String>,
    pub resolver: Resolver,
    pub has_docker_network: bool,
    /// It uses the network of another group or task.
    pub borrows_network: bool,
    pub extra_hosts: Vec<(String, HostAddress)>,
    pub mounts: Vec<Mount>,
    pub devices: Vec<DevicePlan>,
    pub read_only_root: bool,
    pub keeps_root: bool,
    pub keeps_volumes: bool,
    pub has_operator_paths: bool,
    pub has_operator_privileges: bool,
    pub has_task_directories: bool,
    pub image_mounts: Vec<ImageMount>,
    pub volume_settings: Vec<VolumeSetting>,
    pub post_start: Vec<Vec<String>>,
    pub pre_stop: Vec<Vec<String>>,
    pub waits_for_exec: bool,
    pub groups: Vec<String>,
    pub cap_add: Capabilities,
    pub cap_drop: Capabilities,
    pub privileged: bool,
    pub security: Security,
    pub host_pid: bool,
    pub host_ipc: bool,
    pub host_uts: bool,
    /// A key that needs `allow_privileged`.
    pub privileged_key: Option<&'static str>,
    pub init: bool,
    pub interactive: bool,
    /// `tty`.
    pub terminal: bool,
    /// Whether to run the health check of the image.
    pub has_health_check: bool,
    pub health_check: Option<TaskCheck>,
    pub sysctls: BTreeMap<String, String>,
    pub limits: Limits,
    pub oom_score_adj: Option<i32>,
    pub log: Log,
    /// The keys whose values are missing here because they contain references.
    pub unresolved: Vec<String>,
}

/// The address of a name in `extra_hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostAddress {
    Fixed(IpAddr),
    /// `host-gateway`: the address at which the container reaches its node.
    Gateway,
}

/// `dns_*`. Empty lists keep the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<IpAddr>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
}

/// `logging`. `None` keeps the value of the task's `logs` block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    pub is_off: bool,
    /// The requested log driver, if it is not available here.
    pub instead_of: Option<String>,
    /// Bytes.
    pub max_file_size: Option<u64>,
    pub max_files: Option<u32>,
}

impl Settings {
    /// Reads the settings. Also returns all problems.
    pub fn read(config: &ConfigValue) -> (Self, Vec<ConfigProblem>) {
        let mut reader = Reader::new(config, config::check("docker", config));
        let r = &mut reader;
        unsupported::check(r);
        check_steps(r);
        let settings = Self {
            image: r.text("image").and_then(|image| r.parse("image", &image, parse_image)),
            load: r.text("load").map(PathBuf::from),
            credentials: credentials(r),
            auth_soft_fail: r.boolean("auth_soft_fail"),
            force_pull: r.boolean("force_pull"),
            pull_rule: r.text("pull_policy").and_then(|text| r.parse("pull_policy", &text, parse_pull_rule)),
            pull_timeout: Some(config::duration(config, "image_pull_timeout")).filter(|timeout| !timeout.is_zero()),
            command: TaskCommand { entrypoint: r.texts("entrypoint"), command: r.text("command"), args: r.texts("args") },
            work_dir: r.text("work_dir").and_then(|dir| r.parse("work_dir", &dir, parse_absolute)),
            network: network::read(r),
            hostname: r.text("hostname").and_then(|name| r.parse("hostname", &name, parse_hostname)),
            has_docker_network: r.boolean("docker_network"),
            borrows_network: r.text("network_mode").is_some_and(|mode| mode.starts_with("group:") || mode.starts_with("container:")),
            resolver: Resolver {
                servers: r.parse_all("dns_servers", parse_address),
                searches: r.texts("dns_search_domains"),
                options: r.texts("dns_options"),
            },
            extra_hosts: r.parse_all("extra_hosts", parse_host),
            mounts: mounts::read(r),
            devices: devices(r),
            read_only_root: r.boolean("readonly_rootfs"),
            keeps_root: r.boolean("keep_rootfs"),
            keeps_volumes: r.boolean("keep_volumes"),
            has_operator_paths: r.boolean(operator_paths::KEY),
            has_operator_privileges: r.boolean(operator_paths::PRIVILEGES_KEY) && config.get(operator_paths::KEY).is_some(),
            has_task_directories: r.text("task_directories").is_none() || r.boolean("task_directories"),
            image_mounts: volume_settings::image_mounts(r),
            volume_settings: volume_settings::read(r),
            post_start: hooks(r, "post_start"),
            pre_stop: hooks(r, "pre_stop"),
            waits_for_exec: r.boolean("wait_for_exec"),
            groups: r.texts("group_add"),
            cap_add: capabilities(r, "cap_add"),
            cap_drop: capabilities(r, "cap_drop"),
            privileged: r.boolean("privileged"),
            security: Security::read(r),
            host_pid: r.choice("pid_mode", &["private", "host"]).is_some(),
            host_ipc: r.choice("ipc_mode", &["private", "none", "shareable", "host"]) == Some("host"),
            host_uts: r.choice("uts_mode", &["private", "host"]).is_some(),
            privileged_key: driver_keys::privileged_key(config),
            init: r.boolean("init"),
            interactive: r.boolean("interactive"),
            terminal: r.boolean("tty"),
            has_health_check: r.pairs("healthchecks").get("disable").is_none_or(|disable| disable != "true"),
            health_check: health::read(r),
            sysctls: r.pairs("sysctl"),
            limits: Limits::read(r),
            oom_score_adj: oom_score(r),
            log: log(r),
            unresolved: std::mem::take(&mut r.unresolved),
        };
        if settings.host_uts && settings.hostname.is_some() {
            r.refuse("hostname", "cannot be set with uts_mode = \"host\"");
        }
        (settings, reader.problems)
    }
}

/// Some jobs write the image's name as a URL.
fn parse_image(text: &str) -> Result<Reference, String> {
    let name = ["docker://", "https://"].iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
    name.parse::<Reference>().map_err(|error| error.to_string())
}

fn parse_pull_rule(text: &str) -> Result<PullRule, String> {
    text.parse::<PullRule>().map_err(|error| error.to_string())
}

/// Checks `pre_start`. The node runs each step as a container of its own.
fn check_steps(reader: &mut Reader<'_>) {
    for step in reader.blocks("pre_start").into_iter().map(|(_, step)| step) {
        if step.blocks("command").is_empty() && step.text("image").is_empty() {
            reader.refuse("pre_start", "needs a `command` or an `image`");
        }
        if step.texts("env").any(|pair| !pair.contains('=') && !pair.contains("${")) {
            reader.refuse("pre_start", "each item of `env` must be \"NAME=value\"");
        }
    }
}

fn parse_absolute(text: &str) -> Result<PathBuf, String> {
    if text.starts_with('/') { Ok(text.into()) } else { Err(format!("must be an absolute path, such as \"/srv\", not {text:?}")) }
}

fn parse_hostname(text: &str) -> Result<String, String> {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if text.len() <= 64 && text.split('.').all(is_label) { Ok(text.to_owned()) } else { Err(format!("{text:?} is no host name")) }
}

fn parse_address(text: &str) -> Result<IpAddr, String> {
    text.trim_matches(['[', ']']).parse().map_err(|_| format!("{text:?} is not an IP address"))
}

/// Parses `name:address`. The address may contain colons.
fn parse_host(text: &str) -> Result<(String, HostAddress), String> {
    let (name, address) = text.split_once([':', '=']).ok_or_else(|| format!("{text:?} must be \"name:address\""))?;
    let address = if address == "host-gateway" { HostAddress::Gateway } else { HostAddress::Fixed(parse_address(address)?) };
    // Docker writes the names as they are, so jobs list several for one address.
    let names = name.split(' ').map(|name| parse_hostname(name.strip_suffix('.').unwrap_or(name)));
    Ok((names.collect::<Result<Vec<_>, _>>()?.join(" "), address))
}

fn credentials(reader: &mut Reader<'_>) -> Option<Credentials> {
    let auth = reader.pairs("auth");
    let value = |key: &str| auth.get(key).filter(|value| !value.is_empty()).cloned();
    match (value("username"), value("password")) {
        (Some(username), Some(password)) => Some(Credentials::Password { username, password }),
        (None, None) => None,
        _ => {
            reader.refuse("auth", "needs both `username` and `password`");
            None
        }
    }
}

fn devices(reader: &mut Reader<'_>) -> Vec<DevicePlan> {
    let device = |block: &ConfigValue| {
        let text = |key: &str| block.get(key).and_then(scalar).filter(|text| !text.is_empty());
        let source = text("host_path").ok_or("needs a `host_path`")?;
        let permissions = text("cgroup_permissions").unwrap_or_default();
        let is_known = permissions.chars().all(|letter| "rwm".contains(letter));
        if !(permissions.is_empty() || is_known && permissions.contains('r') && permissions.contains('w')) {
            return Err(format!(
                "cgroup_permissions: a device can be read and written, or not be had: must be \"rwm\", not {permissions:?}"
            ));
        }
        let destination = parse_absolute(&text("container_path").unwrap_or_else(|| source.clone()))?;
        Ok(DevicePlan { source: parse_absolute(&source)?, destination })
    };
    let blocks = reader.blocks("devices");
    blocks.into_iter().filter_map(|(path, block)| reader.parse_block(&path, block, device)).collect()
}

fn hooks(reader: &mut Reader<'_>, key: &str) -> Vec<Vec<String>> {
    let hook = |block: &ConfigValue| {
        let text = |key: &str| block.get(key).and_then(scalar).filter(|text| !text.is_empty());
        let pair = |text: &str| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
        let env = block.texts("env").map(pair).collect::<Option<_>>().ok_or("each item of `env` must be \"NAME=value\"")?;
        let command: Vec<String> = block.blocks("command").iter().filter_map(scalar).collect();
        if command.is_empty() {
            return Err("needs a `command`".to_owned());
        }
        Ok(Adjusted { user: text("user"), work_dir: text("work_dir"), env, command }.to_command())
    };
    reader.blocks(key).into_iter().filter_map(|(path, block)| reader.parse_block(&path, block, hook)).collect()
}

fn capabilities(reader: &mut Reader<'_>, key: &str) -> Capabilities {
    let each = reader.parse_all(key, |name| Capabilities::from_names([name]).map_err(|error| error.to_string()));
    each.into_iter().fold(Capabilities::NONE, Capabilities::with)
}

fn oom_score(reader: &mut Reader<'_>) -> Option<i32> {
    // No negative score: the kernel must not prefer killing the agent to killing a task.
    let score = reader.number("oom_score_adj")?;
    let score = i32::try_from(score).ok().filter(|score| *score <= 1000);
    if score.is_none() {
        reader.refuse("oom_score_adj", "must be between 0 and 1000");
    }
    score.filter(|score| *score != 0)
}

fn log(reader: &mut Reader<'_>) -> Log {
    let mut log = Log::default();
    for (path, block) in reader.blocks("logging") {
        let read = reader.parse_block(&path, block, |block| {
            let kind = ["type", "driver"].iter().find_map(|key| block.get(key).and_then(scalar).filter(|kind| !kind.is_empty()));
            let mut log = Log::default();
            match kind.as_deref() {
                None | Some("json-file" | "local") => {}
                Some("none") => log.is_off = true,
                // The task still runs, and its output is available. The options belong to the other log driver.
                Some(other) => return Ok(Log { instead_of: Some(other.to_owned()), ..log }),
            }
            for (name, value) in pairs(inner(block, "config")) {
                let wrong =
                    || format!("config.{name}: {value:?} is wrong; one that is right is \"10m\" for max-size and \"3\" for max-file");
                match name.as_str() {
                    "max-size" => log.max_file_size = Some(parse_size(&value).ok_or_else(wrong)?),
                    "max-file" => log.max_files = Some(value.parse().ok().filter(|count| *count > 0).ok_or_else(wrong)?),
                    // They add fields to Docker's log records, or change how these are stored.
                    "compress" | "env" | "env-regex" | "labels" | "labels-regex" | "max-buffer-size" | "mode" | "tag" => {}
                    _ => return Err(format!("config.{name} is not supported; there are max-size and max-file")),
                }
            }
            Ok(log)
        });
        log = read.unwrap_or(log);
    }
    log
}

/// Parses a size in Docker's notation, such as `10m`.
pub fn parse_size(text: &str) -> Option<u64> {
    byte_size::parse(text, Notation::Docker).filter(|size| *size > 0)
}
