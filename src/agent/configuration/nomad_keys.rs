//! Prepares a file that was written for Nomad: removes its keys without an effect here, and converts an older notation. A name that neither
//! program knows is still an error.

use serde_json::{Map, Value, json};

use super::config::Plugins;
use pannier_util::settings::Block as _;

/// Keys that an operator may miss, by block. The agent names them in a warning. The empty name stands for the top level of the file.
const UNUSED: &[(&str, &[&str])] = &[
    (
        "",
        &[
            "artifact",
            "autopilot",
            "consul",
            "disable_anonymous_signature",
            "enable_syslog",
            "eventlog",
            "leave_on_interrupt",
            "leave_on_terminate",
            "log_include_location",
            "plugin_dir",
            "reporting",
            "rpc",
            "syslog_facility",
            "telemetry",
            "users",
        ],
    ),
    (
        "server",
        &[
            "acl_token_gc_threshold",
            "authoritative_region",
            "client_introduction",
            "csi_plugin_gc_threshold",
            "csi_volume_claim_gc_interval",
            "csi_volume_claim_gc_threshold",
            "data_dir",
            "deploy_query_rate_limit",
            "enable_event_broker",
            "enabled_schedulers",
            "job_default_priority",
            "job_max_priority",
            "job_tracked_versions",
            "log_file",
            "max_heartbeats_per_second",
            "non_voting_server",
            "num_schedulers",
            "plan_apply_pipeline",
            "plan_rejection_tracker",
            "protocol_version",
            "raft_boltdb",
            "raft_logstore",
            "raft_protocol",
            "raft_snapshot_interval",
            "raft_trailing_logs",
            "redundancy_zone",
            "rejoin_after_leave",
            "root_key_gc_interval",
            "root_key_gc_threshold",
            "search",
            "start_timeout",
            "upgrade_version",
        ],
    ),
    (
        "client",
        &[
            "alloc_dir",
            "alloc_mounts_dir",
            "bind_wildcard_default_host_network",
            "client_max_port",
            "client_min_port",
            "common_plugin_dir",
            "cpu_disable_dmidecode",
            "fingerprint",
            "gc_volumes_on_node_gc",
            "log_file",
            "network_speed",
            "no_host_uuid",
            "preferred_address_family",
            "state_dir",
            "template",
            "users",
        ],
    ),
    ("vault", &["allow_unauthenticated", "task_token_ttl", "token"]),
    ("vault.default_identity", &["env", "file"]),
    ("server.default_scheduler_config", &["node_limit_for_feasibility_checks"]),
    ("acl", &["policy_ttl", "replication_token", "role_ttl", "token_min_expiration_ttl", "token_ttl"]),
    (
        "plugin.docker.config",
        &[
            "allow_runtimes",
            "container_exists_attempts",
            "endpoint",
            "extra_labels",
            "infra_image",
            "infra_image_pull_timeout",
            "logging",
            "nvidia_runtime",
            "tls",
            "windows_allow_insecure_container_admin",
        ],
    ),
    ("tls", &["ca_file", "cert_file", "key_file", "rpc_upgrade_mode", "tls_prefer_server_cipher_suites", "verify_server_hostname"]),
];

/// Keys without a warning: there is nothing to configure, or the agent always does what they ask for.
const SILENT: &[(&str, &[&str])] = &[
    ("", &["disable_update_check", "enable_debug", "ui"]),
    ("addresses", &["serf"]),
    ("advertise", &["http", "serf"]),
    ("client.artifact", &["disable_artifact_inspection", "disable_filesystem_isolation", "filesystem_isolation_extra_paths"]),
    ("client.artifact", &["gcs_timeout", "hg_timeout"]),
    ("client", &["stats"]),
    ("client.server_join", &["retry_interval", "retry_max"]),
    ("limits", &["https_handshake_timeout", "rpc_handshake_timeout", "rpc_max_conns_per_client"]),
    ("plugin.docker.config.gc", &["container", "dangling_containers"]),
    ("plugin.docker.config.volumes", &["selinuxlabel"]),
    ("plugin.exec.config", &["no_pivot_root"]),
    ("plugin.java.config", &["no_pivot_root"]),
    ("plugin.mock_driver.config", &["denied_envvars", "denied_host_gids", "denied_host_uids", "no_cgroups"]),
    ("plugin.raw_exec.config", &["no_cgroups"]),
    ("ports", &["serf"]),
    ("server", &["license_path", "non_production", "retry_interval", "retry_max"]),
    ("server.server_join", &["retry_interval", "retry_max"]),
];

/// Changes a file's contents, and returns the names without an effect (`server.search`).
pub fn remove_unused(file: &mut Value) -> Vec<String> {
    remove_nulls(file);
    let mut names = Vec::new();
    for (block, unused) in UNUSED {
        names.extend(remove(file, block, unused).into_iter().map(|name| match (*block, name) {
            ("", "consul") => "consul (no Consul is asked: services and keys are this cluster's)".to_owned(),
            ("", name) => name.to_owned(),
            (block, name) => format!("{block}.{name}"),
        }));
    }
    for (block, silent) in SILENT {
        remove(file, block, silent);
    }
    if let Some((_, audit)) = members(file, "").and_then(|top| top.iter_mut().find(|(key, _)| key.eq_ignore_ascii_case("audit"))) {
        names.extend(super::config_audit::convert(audit));
    }
    names.extend(convert_options(file));
    names.extend(reduce_plugins(file));
    names
}

/// `null` means the same as a missing key.
fn remove_nulls(value: &mut Value) {
    if let Value::Object(members) = value {
        members.retain(|_, value| !value.is_null());
        members.values_mut().for_each(remove_nulls);
    }
}

/// Removes keys of a block. Returns those that were there.
fn remove<'a>(file: &mut Value, block: &str, names: &[&'a str]) -> Vec<&'a str> {
    names.iter().copied().filter(|name| take(file, block, name).is_some()).collect()
}

/// Removes a key of a block, and returns its value.
pub fn take(file: &mut Value, block: &str, name: &str) -> Option<Value> {
    let members = members(file, block)?;
    let key = members.keys().find(|key| key.eq_ignore_ascii_case(name))?.clone();
    members.shift_remove(&key)
}

/// The contents of a block such as `client.artifact`, if the file has it.
fn members<'a>(file: &'a mut Value, block: &str) -> Option<&'a mut Map<String, Value>> {
    let mut names = block.split('.').filter(|name| !name.is_empty());
    names.try_fold(file.as_object_mut()?, |members, name| {
        let found = members.iter_mut().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.and_then(|(_, value)| value.as_object_mut())
    })
}

/// Options from before Nomad had plugin blocks, with the settings that replaced them.
const OPTIONS: &[(&str, &[&str])] = &[
    ("driver.raw_exec.enable", &["raw_exec", "config", "enabled"]),
    ("docker.auth.config", &["docker", "config", "auth", "config"]),
    ("docker.auth.helper", &["docker", "config", "auth", "helper"]),
    ("docker.cleanup.image", &["docker", "config", "gc", "image"]),
    ("docker.cleanup.image.delay", &["docker", "config", "gc", "image_delay"]),
    ("docker.privileged.enabled", &["docker", "config", "allow_privileged"]),
    ("docker.volumes.enabled", &["docker", "config", "volumes", "enabled"]),
];

const DRIVER_LISTS: [(&str, &str); 4] = [
    ("driver.whitelist", "driver_allowlist"),
    ("driver.allowlist", "driver_allowlist"),
    ("driver.blacklist", "driver_denylist"),
    ("driver.denylist", "driver_denylist"),
];

/// Moves options to their settings. Returns those without an effect.
fn convert_options(file: &mut Value) -> Vec<String> {
    let Some(Value::Object(mut options)) = members(file, "client").and_then(|client| client.shift_remove("options")) else {
        return Vec::new();
    };
    for (option, path) in OPTIONS {
        let Some(value) = options.shift_remove(*option) else { continue };
        let is_switch = !matches!(path.last(), Some(&("config" | "helper" | "image_delay")));
        let is_on = [json!("1"), json!("true"), json!(1), json!(true)].contains(&value);
        insert(file, path, if is_switch { json!(is_on) } else { value });
    }
    for (option, key) in DRIVER_LISTS {
        let Some((Value::String(names), client)) = options.shift_remove(option).zip(members(file, "client")) else { continue };
        client.insert(key.to_owned(), names.split(',').map(str::trim).filter(|name| !name.is_empty()).collect());
    }
    options.keys().map(|option| format!("client.options {option:?}")).collect()
}

/// Sets a value in the `plugin` blocks, unless there is one.
fn insert(file: &mut Value, path: &[&str], value: Value) {
    let Some((key, blocks)) = path.split_last() else { return };
    let mut block = file;
    for name in std::iter::once(&"plugin").chain(blocks) {
        let Value::Object(members) = block else { return };
        block = members.entry(*name).or_insert_with(|| json!({}));
    }
    // Since the first release, the option for `raw_exec` has had precedence over its block.
    if let Value::Object(members) = block
        && (blocks.first() == Some(&"raw_exec") || !members.contains_key(*key))
    {
        members.insert((*key).to_owned(), value);
    }
}

/// Leaves only the `config` of the built-in drivers in the `plugin` blocks.
fn reduce_plugins(file: &mut Value) -> Vec<String> {
    let mut names = Vec::new();
    let Some(plugins) = members(file, "plugin") else { return names };
    plugins.retain(|name, plugin| {
        let is_known = Plugins::KEYS.contains(&name.as_str());
        if !is_known {
            names.push(format!("plugin {name:?}"));
        } else if let Value::Object(members) = plugin {
            let outside = members.keys().filter(|key| !matches!(key.as_str(), "args" | "config"));
            names.extend(outside.map(|key| format!("plugin {name:?}: `{key}`, which belongs into its `config {{ }}`")));
            members.retain(|key, _| key == "config");
        }
        is_known
    });
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_keys_are_removed_and_named() {
        let mut file =
            json!({"telemetry": {"x": "y"}, "server": {"raft_protocol": 3, "enabled": true}, "client": {"network_speed": 1}, "odd": 1});
        assert_eq!(remove_unused(&mut file), ["telemetry", "server.raft_protocol", "client.network_speed"]);
        assert_eq!(file, json!({"server": {"enabled": true}, "client": {}, "odd": 1}));
        let mut file = json!({"consul": {"address": "127.0.0.1:8500"}, "UI": {}, "region": null});
        assert!(remove_unused(&mut file)[0].contains("no Consul is asked"));
        assert_eq!(file, json!({}));
    }

    #[test]
    fn plugins_keep_only_what_is_used() {
        let mut file = json!({
            "client": {"options": {"driver.raw_exec.enable": "1", "driver.allowlist": "exec, java", "odd": "1"}},
            "plugin": {"nvidia": {}, "docker": {"args": [], "volumes": {}, "config": {"endpoint": "unix:///x", "gc": {"container": false}}}},
        });
        let outside = "plugin \"docker\": `volumes`, which belongs into its `config { }`";
        let expected = ["plugin.docker.config.endpoint", "client.options \"odd\"", "plugin \"nvidia\"", outside];
        assert_eq!(remove_unused(&mut file), expected);
        let plugins = json!({"docker": {"config": {"gc": {}}}, "raw_exec": {"config": {"enabled": true}}});
        assert_eq!(file, json!({"client": {"driver_allowlist": ["exec", "java"]}, "plugin": plugins}));
    }
}
