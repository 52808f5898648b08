//! What this machine is and has: the facts that a node registers with. One file per subject; each reads its part of the
//! kernel's files and adds attributes and resources. All of it blocks.

pub mod cgroup;
pub mod cpu;
pub mod device;
pub mod driver;
pub mod host;
pub mod ipv6;
pub mod memory;
pub mod network;
pub mod storage;
pub mod version;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::node_meta;
use crate::config::NodeConfig;
use pannier_model::network::{DYNAMIC_PORTS, DYNAMIC_PORTS_ATTRIBUTE};
use pannier_model::node::{KEPT_DISKS, OPEN_TO_LOCAL_USERS, UNCLAIMED_FILES};
use pannier_model::{DriverInfo, Eligibility, Node, NodeId, NodeResources, NodeStatus, Text};
use pannier_runtime::driver::TaskDriver;
use pannier_util::clock::Timestamp;

/// What the subjects add to.
#[derive(Debug, Default)]
pub struct Facts {
    pub attributes: BTreeMap<Text, Text>,
    pub resources: NodeResources,
    pub drivers: BTreeMap<Text, DriverInfo>,
}

impl Facts {
    fn set(&mut self, name: &str, value: &(impl ToString + ?Sized)) {
        self.attributes.insert(name.into(), value.to_string().into());
    }
}

/// Looks at everything. What cannot be found out is left out and logged, never an error: a node with fewer facts still runs tasks.
pub fn fingerprint(config: &NodeConfig, id: NodeId, drivers: &[Arc<dyn TaskDriver>]) -> Node {
    let mut facts = Facts::default();
    version::add(&mut facts);
    config.host.measure(&mut facts, config);
    device::add(&mut facts, config);
    driver::add(&mut facts, config, drivers);
    facts.attributes.extend(config.attributes.clone());

    facts.resources.reserved_cpu = config.reserved.cpu;
    facts.resources.reserved_memory = config.reserved.memory;
    facts.resources.reserved_disk = config.reserved.disk;
    facts.resources.reserved_ports.clone_from(&config.reserved.ports);
    let host_name = facts.attributes.get("unique.hostname").cloned();
    let name = config.name.clone().or(host_name).unwrap_or_else(|| "localhost".into());
    // The agent answers in place of Consul, under the node's own names.
    facts.set("unique.consul.name", &name);
    facts.set("consul.datacenter", &config.datacenter);
    facts.set(pannier_model::attributes::REGION, &config.region);
    if config.download_before_stop {
        facts.set(pannier_model::download::ATTRIBUTE, &true);
    }
    facts.set(pannier_model::single_attempt::ATTRIBUTE, &true);
    if config.vault.enabled {
        facts.set(pannier_model::workload_identity::VAULT_ATTRIBUTE, &config.vault.address);
    }
    if config.dynamic_ports != DYNAMIC_PORTS {
        facts.set(DYNAMIC_PORTS_ATTRIBUTE, &format!("{}-{}", config.dynamic_ports.start(), config.dynamic_ports.end()));
    }
    add_local_access(&mut facts, config);
    if config.metered_link {
        facts.set(pannier_model::metered_link::ATTRIBUTE, &true);
    }
    Node {
        id,
        name,
        datacenter: config.datacenter.clone(),
        class: config.class.clone(),
        pool: config.pool.clone(),
        http_address: config.http_address.clone(),
        version: pannier_util::version::build().into(),
        attributes: facts.attributes,
        meta: node_meta::effective(config),
        resources: facts.resources,
        drivers: facts.drivers,
        host_volumes: config.host_volumes.clone(),
        status: NodeStatus::Initializing,
        status_description: "".into(),
        eligibility: Eligibility::Eligible,
        drain: None,
        status_updated_at: Timestamp::default(),
        events: Vec::new(),
        follows_heartbeat_interval: true,
        is_suspect: false,
        last_drain: None,
        is_metered: config.metered_link,
        hold: None,
        create_index: 0,
        modify_index: 0,
    }
}

/// Updates the drivers, the disk, and an address that was missing at the start. Clock rates are not
/// measured again: they vary too much to be offered to the scheduler.
pub fn refresh(node: &Node, config: &NodeConfig, drivers: &[Arc<dyn TaskDriver>]) -> Node {
    let mut facts = Facts::default();
    driver::add(&mut facts, config, drivers);
    storage::add_left_files(&mut facts, config);
    add_local_access(&mut facts, config);
    let mut fresh = node.clone();
    if network::has_address_arrived(node, config) {
        network::add(&mut facts, config);
        fresh.resources.networks = facts.resources.networks;
    }
    network::add_late_host_networks(&mut fresh.resources.networks, config);
    let renewed = [KEPT_DISKS, OPEN_TO_LOCAL_USERS, UNCLAIMED_FILES];
    fresh.attributes.retain(|name, _| !name.starts_with("driver.") && !renewed.contains(&&**name));
    fresh.attributes.extend(facts.attributes);
    network::note_late_addresses(&mut fresh, config);
    network::refresh_public_ipv6(&mut fresh, config);
    fresh.drivers = facts.drivers;
    device::refresh(&mut fresh.resources.devices, config);
    fresh.meta = node_meta::effective(config);
    fresh
}

fn add_local_access(facts: &mut Facts, config: &NodeConfig) {
    if config.is_open_to_local_users.load(Ordering::Relaxed) {
        facts.set(OPEN_TO_LOCAL_USERS, &true);
    }
}

/// A file's text, or `None` with a note in the log.
fn read(path: &str) -> Option<String> {
    match std::fs::read_to_string(path) {
        Ok(text) => Some(text),
        Err(error) => {
            tracing::debug!(path, %error, "cannot read a fact");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{MebiBytes, MegaHertz};

    #[test]
    fn this_machine_has_the_facts_that_jobs_ask_for() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new(dir.path().to_owned());
        config.memory_total = Some(MebiBytes(4096));
        config.reserved.memory = MebiBytes(96);
        config.reserved.cores = vec![0];
        let node = fingerprint(&config, NodeId(1), &[]);
        for name in [
            "kernel.name",
            "kernel.version",
            "os.name",
            "cpu.arch",
            "cpu.numcores",
            "cpu.totalcompute",
            "memory.totalbytes",
            "nomad.version",
            "nomad.bridge.hairpin_mode",
            "unique.advertise.address",
            "unique.consul.name",
        ] {
            assert!(node.attributes.contains_key(name), "{name}");
        }
        assert_eq!(node.resources.available().memory, MebiBytes(4000));
        assert!(node.resources.cpu > MegaHertz(0) && node.resources.disk > MebiBytes(0) && node.resources.total_cores > 0);
        assert!(!node.resources.reservable_cores.contains(&0));
    }
}
