//! Converts the agent's configuration to those of its server and its node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use super::config::AgentConfig;
use super::config_client::{self, Device, DeviceName};
use pannier_model::{DeviceGroup, DeviceInstance, HostVolume, MebiBytes, MegaHertz, Text};
use pannier_node::NodeConfig;
use pannier_node::config::{HostNetwork, Reserved};
use pannier_node::fingerprint::memory;
use pannier_runtime::cgroup::total_memory;
use pannier_server::{ServerConfig, garbage::GarbageConfig, heartbeats::HeartbeatConfig};
use pannier_tls::seal::SealKey;
use pannier_util::metrics::Registry;

pub fn server_config(config: &AgentConfig, data_dir: &Path, seal_keys: Vec<Arc<SealKey>>, metrics: &Arc<Registry>) -> ServerConfig {
    let section = &config.server;
    ServerConfig {
        region: config.region.as_str().into(),
        name: config.node_name().into(),
        heartbeats: HeartbeatConfig {
            min_heartbeat_ttl: section.min_heartbeat_ttl,
            heartbeat_grace: section.heartbeat_grace,
            failover_heartbeat_ttl: section.failover_heartbeat_ttl,
            ..HeartbeatConfig::default()
        },
        garbage: GarbageConfig {
            interval: if section.job_gc_interval.is_zero() { GarbageConfig::default().interval } else { section.job_gc_interval },
            eval_threshold: section.eval_gc_threshold,
            batch_eval_threshold: section.batch_eval_gc_threshold,
            job_threshold: section.job_gc_threshold.unwrap_or(GarbageConfig::default().job_threshold),
            stopped_service_threshold: section.job_gc_threshold,
            node_threshold: section.node_gc_threshold,
            deployment_threshold: section.deployment_gc_threshold,
            run_retention: section.run_retention,
            run_record_bytes: section.run_records_mb.saturating_mul(1 << 20),
            input_bytes: section.run_inputs_mb.saturating_mul(1 << 20),
        },
        certificates: config.certificates.clone(),
        job_max_count: section.job_max_count,
        autoscaling: pannier_server::autoscaling::Settings {
            prometheus: section.scaling_prometheus.clone(),
            prometheus_token: section.scaling_prometheus_token.clone(),
            prometheus_tenant: section.scaling_prometheus_tenant.clone(),
            allowed_urls: section.scaling_allowed_urls.clone(),
        },
        ingress_nodes: config.ingress.allowed_nodes.clone(),
        api_hosts: config.ingress.api_hosts.iter().map(|host| host.as_str().into()).collect(),
        address_programs: pannier_server::ingress::AddressPrograms {
            assign: config.ingress.address_program.clone(),
            records: config.ingress.dns_program.clone(),
        },
        seal_keys,
        oidc_issuer: section.oidc_issuer.clone(),
        vault_identity: config.vault.identity(),
        datacenter: config.datacenter.as_str().into(),
        http_port: config.ports.http,
        backup_staging: data_dir.join("server/backup"),
        files_dir: data_dir.join("server/files"),
        metrics: Arc::clone(metrics),
    }
}

pub fn node_config(config: &AgentConfig, data_dir: &Path, address: SocketAddr) -> NodeConfig {
    let section = &config.client;
    let defaults = NodeConfig::new(data_dir.to_owned());
    // A dev agent on loopback cannot be reached from other machines, so its tasks are not reachable either.
    let loopback = (config.dev && !config.is_reachable()).then_some("lo");
    let ports_of_networks = section.host_network.values().flat_map(|network| &network.reserved_ports);
    let listeners = if config.ingress.enabled { config.ingress_listeners() } else { Vec::new() };
    let ports_of_ingress =
        listeners.iter().flat_map(|listener| [listener.http_port, listener.https_port]).flatten().filter(|port| *port > 0);
    NodeConfig {
        bridge: section.network(data_dir),
        name: Some(config.node_name().into()),
        region: config.region.as_str().into(),
        datacenter: config.datacenter.as_str().into(),
        class: section.node_class.as_str().into(),
        pool: section.node_pool.as_str().into(),
        meta: texts(&section.meta),
        http_address: address.to_string().into(),
        network_interface: section.network_interface.as_deref().or(loopback).map(Into::into),
        limits_ports: section.network_interface.is_some(),
        host_networks: section.host_network.iter().map(host_network).collect(),
        reserved: Reserved {
            cpu: MegaHertz(section.reserved.cpu),
            memory: reserved_memory(config, memory::total_bytes()),
            disk: MebiBytes(section.reserved.disk),
            ports: section.reserved.reserved_ports.iter().chain(ports_of_networks).copied().chain(ports_of_ingress).collect(),
            cores: section.reserved.cores.clone(),
        },
        devices: section.device.iter().map(device_group).collect(),
        cdi_dirs: section.cdi_spec_dirs.clone().unwrap_or_else(|| defaults.cdi_dirs.clone()),
        host_volumes: section.host_volume.iter().map(|(name, volume)| (name.as_str().into(), host_volume(volume))).collect(),
        volumes_dir: section.host_volumes_dir.clone().unwrap_or_else(|| defaults.volumes_dir.clone()),
        volume_plugin_dir: section.host_volume_plugin_dir.clone().unwrap_or_else(|| defaults.volume_plugin_dir.clone()),
        cpu_total_compute: section.cpu_total_compute.map(MegaHertz),
        memory_total: section.memory_total_mb.map(MebiBytes),
        disk_total: section.disk_total_mb.into_iter().chain(section.disk_free_mb.filter(|size| *size > 0)).min().map(MebiBytes),
        max_kill_timeout: section.max_kill_timeout,
        artifacts: section.artifact.clone(),
        offline_cache: section.offline_cache.clone(),
        garbage: section.garbage(),
        log_archive_size: section.log_archive_mb.map(|size| size.saturating_mul(1 << 20)),
        access_log: config.ingress.access_log.clone().filter(|_| config.ingress.enabled),
        enforce_ephemeral_disk: section.enforce_ephemeral_disk,
        download_before_stop: section.download_before_stop,
        metered_link: section.metered_link,
        allows_node_exec: section.allow_node_exec,
        allows_task_exec: !section.disable_remote_exec,
        reservable_cores: section.reservable_cores.clone(),
        dynamic_ports: section.dynamic_ports(),
        vault: config.vault.clone(),
        backup_dirs: section.backup_dirs.clone().unwrap_or_default(),
        cgroup_parent: section.cgroup_parent.as_str().into(),
        ..defaults
    }
}

/// The memory that the scheduler leaves free on a machine with `total_bytes`. An amount that the operator has configured takes precedence.
fn reserved_memory(config: &AgentConfig, total_bytes: u64) -> MebiBytes {
    let section = &config.client;
    let is_configured = section.reserved.memory > 0 || section.memory_total_mb.is_some();
    if is_configured || !section.reserved.own_memory {
        return MebiBytes(section.reserved.memory);
    }
    // Both amounts are rounded down, so that the capacity never exceeds the limit of the tasks.
    MebiBytes((total_bytes >> 20) - (total_memory::limit(total_bytes, 0) >> 20))
}

fn texts(pairs: &BTreeMap<String, String>) -> BTreeMap<Text, Text> {
    pairs.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect()
}

pub(crate) fn host_network((name, network): (&String, &config_client::HostNetwork)) -> HostNetwork {
    HostNetwork { name: name.as_str().into(), cidr: network.cidr, interface: network.interface.as_deref().map(Into::into) }
}

fn host_volume(offered: &config_client::HostVolume) -> HostVolume {
    HostVolume { path: offered.path.to_string_lossy().into(), read_only: offered.read_only }
}

fn device_group((name, device): (&DeviceName, &Device)) -> DeviceGroup {
    let instance = |id: &String| DeviceInstance {
        id: id.as_str().into(),
        healthy: true,
        health_description: "".into(),
        pci_bus_id: "".into(),
        numa_node: None,
    };
    DeviceGroup {
        vendor: name.vendor.as_str().into(),
        kind: name.kind.as_str().into(),
        name: name.model.as_str().into(),
        attributes: texts(&device.attributes),
        instances: device.ids.iter().map(instance).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_own_memory() -> AgentConfig {
        let mut config = AgentConfig::default();
        config.client.reserved.own_memory = true;
        config
    }

    #[test]
    fn own_memory_reserves_what_the_node_holds_back() {
        let reserved = [256, 8192].map(|total: u64| reserved_memory(&with_own_memory(), total << 20));
        assert_eq!(reserved, [MebiBytes(128), MebiBytes(288)]);
    }

    #[test]
    fn other_nodes_keep_their_capacity() {
        let total_bytes = 8 << 30;
        assert_eq!(reserved_memory(&AgentConfig::default(), total_bytes), MebiBytes(0));

        let mut with_reserve = with_own_memory();
        with_reserve.client.reserved.memory = 64;
        assert_eq!(reserved_memory(&with_reserve, total_bytes), MebiBytes(64));

        let mut with_total = with_own_memory();
        with_total.client.memory_total_mb = Some(256);
        assert_eq!(reserved_memory(&with_total, total_bytes), MebiBytes(0));
    }
}
