//! The privileges in the `config` of each driver.

use std::path::{Component, Path};

use super::{Add, Privilege, is_computed};
use pannier_model::{ConfigValue, Task, driver_keys};

/// The capabilities that containers have by default.
const CONTAINER_CAPABILITIES: [&str; 13] = [
    "audit_write",
    "chown",
    "dac_override",
    "fowner",
    "fsetid",
    "kill",
    "mknod",
    "net_bind_service",
    "setfcap",
    "setgid",
    "setpcap",
    "setuid",
    "sys_chroot",
];

/// `exec`, `java` and `qemu` see the node's `/etc`, so the other default capabilities would let them read its secrets.
const PROCESS_CAPABILITIES: [&str; 1] = ["net_bind_service"];

/// The names of the task's own directories, with their depths in the allocation's directory.
const OWN_DIRECTORIES: [(&str, usize); 3] = [("/alloc", 1), ("/local", 2), ("/secrets", 2)];

pub fn find(task: &Task, has_own_network: bool, add: Add<'_>) {
    match &*task.driver {
        "raw_exec" => add(Privilege::RawExec, "driver"),
        "mock_driver" => {}
        "docker" | "podman" => container(&task.config, has_own_network, add),
        driver => {
            process(task, has_own_network, add);
            if matches!(driver, "qemu" | "vm") {
                machine(task, add);
            }
        }
    }
}

fn container(config: &ConfigValue, has_own_network: bool, add: Add<'_>) {
    isolation(config, &CONTAINER_CAPABILITIES, add);
    let mut check = |privilege: Privilege, key: &str, is_used: &dyn Fn(&ConfigValue) -> bool| {
        if items(config.get(key)).iter().any(is_used) {
            add(privilege, &format!("config.{key}"));
        }
    };
    check(Privilege::Privileged, "security_opt", &|value| value.as_str().is_none_or(is_privileged_option));
    check(Privilege::Privileged, "devices", &|_| true);
    check(Privilege::HostNetwork, "network_mode", &|value| !has_own_network && may_be(value, "host"));
    // With a volume driver, a source without a slash names a volume. All jobs on the node share these.
    let has_names = is_set(config.get("volume_driver"));
    let is_own_source = |source: &str| is_own_path(source) && (source.contains('/') || !has_names);
    check(Privilege::HostPaths, "volumes", &|value| !value.as_str().and_then(|text| text.split(':').next()).is_some_and(is_own_source));
    check(Privilege::HostPaths, "mount", &mounts_host);
    check(Privilege::HostPaths, "mounts", &mounts_host);
}

fn is_privileged_option(option: &str) -> bool {
    match option.split_once(['=', ':']) {
        // See `lifts_apparmor`.
        Some(("apparmor", "unconfined")) => false,
        // A profile can allow every call.
        Some(("seccomp", profile)) => profile != "builtin",
        _ => option.contains("unconfined") || is_computed(option),
    }
}

/// Whether the task has `apparmor=unconfined`. Up to 0.16 the option needed no privilege, so only adding it to a task needs one.
pub fn lifts_apparmor(task: &Task) -> bool {
    let mut options = items(task.config.get("security_opt")).iter().filter_map(ConfigValue::as_str);
    matches!(&*task.driver, "docker" | "podman") && options.any(|option| option.split_once(['=', ':']) == Some(("apparmor", "unconfined")))
}

/// Whether the task takes the node's traffic for an address that its `former` version did not have.
pub fn adds_route(task: &Task, former: Option<&Task>) -> bool {
    let is_routed = |block: &&ConfigValue| block.is_true("node_route");
    let granted: Vec<&ConfigValue> = former.into_iter().flat_map(|former| former.config.blocks("network")).filter(is_routed).collect();
    task.config.blocks("network").iter().filter(is_routed).any(|block| {
        let address = block.text("address");
        address.parse::<std::net::Ipv4Addr>().is_err() || granted.iter().all(|earlier| earlier.text("address") != address)
    })
}

fn process(task: &Task, has_own_network: bool, add: Add<'_>) {
    isolation(&task.config, &PROCESS_CAPABILITIES, add);
    if !matches!(&*task.user, "" | "nobody") {
        add(Privilege::Privileged, "user");
    }
    if !has_own_network && task.lan_bridge().is_none() {
        add(Privilege::HostNetwork, "driver");
    }
}

fn machine(task: &Task, add: Add<'_>) {
    for key in ["args", "emulator"] {
        if is_set(task.config.get(key)) {
            add(Privilege::Privileged, &format!("config.{key}"));
        }
    }
    let is_in_volume = |path: &str| task.volume_mounts.iter().any(|mount| Path::new(path).starts_with(&*mount.destination));
    for key in ["cdrom", "cloud_init", "disks", "firmware", "image_path", "initrd", "kernel"] {
        let mut paths = items(task.config.get(key)).iter().filter_map(ConfigValue::as_str);
        if paths.any(|path| is_computed(path) || !(is_own_path(path) || is_in_volume(path))) {
            add(Privilege::HostPaths, &format!("config.{key}"));
        }
    }
}

/// The keys that all isolated drivers have.
fn isolation(config: &ConfigValue, harmless: &[&str], add: Add<'_>) {
    if matches!(config, ConfigValue::Map(entries) if entries.keys().any(|key| is_computed(key))) {
        add(Privilege::Privileged, "config");
    }
    let is_harmless = |name: &str| harmless.contains(&name.to_ascii_lowercase().trim_start_matches("cap_"));
    if !items(config.get("cap_add")).iter().all(|name| name.as_str().is_some_and(is_harmless)) {
        add(Privilege::Privileged, "config.cap_add");
    }
    for key in driver_keys::possibly_privileged_keys(config) {
        add(Privilege::Privileged, &format!("config.{key}"));
    }
}

/// A `mount` block. A volume without a name belongs to its task.
fn mounts_host(block: &ConfigValue) -> bool {
    let has_driver = |options: &ConfigValue| is_set(options.get("driver_config"));
    has_computed_key(block)
        || match block.text("type") {
            "tmpfs" => false,
            "bind" => !is_own_path(block.text("source")),
            _ => is_set(block.get("source")) || items(block.get("volume_options")).iter().any(has_driver),
        }
}

/// Whether a path stays in the allocation's directory. A relative path begins in the task's directory.
fn is_own_path(text: &str) -> bool {
    let path = Path::new(text);
    let named = OWN_DIRECTORIES.iter().find_map(|(directory, depth)| Some((path.strip_prefix(directory).ok()?, *depth)));
    let (rest, depth) = named.unwrap_or((path, 1));
    let step = |depth: usize, part: Component<'_>| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    };
    !is_computed(text) && rest.components().try_fold(depth, step).is_some()
}

fn may_be(value: &ConfigValue, word: &str) -> bool {
    value.as_str().is_some_and(|text| text == word || is_computed(text))
}

/// The items of a list, or a single value.
fn items(value: Option<&ConfigValue>) -> &[ConfigValue] {
    match value {
        None | Some(ConfigValue::Null) => &[],
        Some(ConfigValue::List(items)) => items,
        Some(single) => std::slice::from_ref(single),
    }
}

fn is_set(value: Option<&ConfigValue>) -> bool {
    items(value).iter().any(|item| item.as_str() != Some(""))
}

fn has_computed_key(value: &ConfigValue) -> bool {
    match value {
        ConfigValue::Map(entries) => entries.iter().any(|(key, value)| is_computed(key) || has_computed_key(value)),
        ConfigValue::List(items) => items.iter().any(has_computed_key),
        _ => false,
    }
}
