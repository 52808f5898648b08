//! The block `client` of the agent's configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::Deserialize;

use super::config_address;
use super::config_server::{ServerJoin, Servers};
use pannier_artifacts::ArtifactOptions;
use pannier_model::network::DYNAMIC_PORTS;
use pannier_network::{MTU_RANGE, NetworkConfig};
use pannier_node::{GarbageOptions, NodeConfig, OfflineCacheOptions};
use pannier_util::settings;

settings! {
    pub struct ClientSection {
        /// Whether the agent is a node, which runs jobs.
        pub enabled: bool = false;
        /// Another name for `server_join.retry_join`.
        pub servers: Servers = Servers::default();
        pub server_join: ServerJoin = ServerJoin::default();
        /// Class of the node, for constraints in jobs.
        pub node_class: String = String::new();
        /// Node pool that the node belongs to.
        pub node_pool: String = NodeConfig::DEFAULT_POOL.to_owned();
        /// Metadata of the node, for constraints in jobs.
        pub meta: BTreeMap<String, String> = BTreeMap::new();
        /// CPU capacity in MHz; by default detected.
        pub cpu_total_compute: Option<u64> = None;
        /// Memory in MiB; by default detected.
        pub memory_total_mb: Option<u64> = None;
        /// Disk space in MiB; by default the disk's size, less its floor.
        pub disk_total_mb: Option<u64> = None;
        /// Another name for `disk_total_mb`; the smaller one counts.
        pub disk_free_mb: Option<u64> = None;
        pub reserved: Reserved = Reserved::default();
        /// Interface whose address tasks get; see below.
        pub network_interface: Option<String> = None, from parse_interface;
        /// Named groups of IP addresses, for `host_network` in jobs.
        pub host_network: BTreeMap<String, HostNetwork> = BTreeMap::new();
        /// Paths on the node that jobs can mount by name.
        pub host_volume: BTreeMap<String, HostVolume> = BTreeMap::new();
        /// Data of volumes; by default `DATA_DIR/host_volumes`.
        pub host_volumes_dir: Option<PathBuf> = None;
        /// Volume plugins; by default `DATA_DIR/host_volume_plugins`.
        pub host_volume_plugin_dir: Option<PathBuf> = None;
        /// Devices that are not detected, by `vendor/type/model`.
        pub device: BTreeMap<DeviceName, Device> = BTreeMap::new();
        /// CDI directories; by default `/etc/cdi`, `/var/run/cdi`.
        pub cdi_spec_dirs: Option<Vec<PathBuf>> = None;
        pub artifact: ArtifactOptions = ArtifactOptions::default();
        pub offline_cache: OfflineCacheOptions = OfflineCacheOptions::default();
        /// Whether to stop allocations that exceed `ephemeral_disk`.
        pub enforce_ephemeral_disk: bool = false;
        /// Whether to download before a stop, and keep the old image.
        pub download_before_stop: bool = true;
        /// Whether to save traffic, and be found dead later.
        pub metered_link: bool = false;
        /// Whether `node exec` may run commands as the agent's user.
        pub allow_node_exec: bool = false;
        /// Whether to refuse `alloc exec`, actions and copies of files.
        pub disable_remote_exec: bool = false;
        /// Lowest dynamic port.
        pub min_dynamic_port: u16 = *DYNAMIC_PORTS.start();
        /// Highest dynamic port.
        pub max_dynamic_port: u16 = *DYNAMIC_PORTS.end();
        /// The only drivers that the node offers; by default all.
        pub driver_allowlist: Vec<String> = Vec::new();
        /// Drivers that the node does not offer.
        pub driver_denylist: Vec<String> = Vec::new();
        /// The only cores that jobs can reserve, such as `2-7`.
        pub reservable_cores: Vec<u16> = Vec::new(), from parse_cores;
        /// Bytes per second for images and artifacts, such as `100kB`.
        pub max_download_rate: Option<u64> = None, from parse_rate;
        /// TCP port at which the nodes of a site share layers.
        pub layer_port: u16 = 4650;
        /// Directories in which `backup` blocks may store backups.
        pub backup_dirs: Option<Vec<PathBuf>> = None;
        /// Number of ended allocations whose files are kept.
        pub gc_max_allocs: usize = GarbageOptions::default().max_ended;
        /// Disk usage in % above which these files are deleted.
        pub gc_disk_usage_threshold: Option<f64> = None, from check_percentage;
        /// Inode usage in % above which these files are deleted.
        pub gc_inode_usage_threshold: Option<f64> = None, from check_percentage;
        /// How often these two thresholds are checked.
        pub gc_interval: Duration = GarbageOptions::default().interval;
        /// Number of allocations that are deleted at a time.
        pub gc_parallel_destroys: u16 = GarbageOptions::default().parallel_removals;
        /// Size of the log archive in MiB; by default 5 % of the disk.
        pub log_archive_mb: Option<u64> = None;
        /// Size of all kept results in MiB; by default while the disk has space.
        pub result_archive_mb: Option<u64> = None;
        /// How long the output and the result files of a run are kept.
        pub result_retention: Duration = GarbageOptions::default().result_retention;
        /// Maximum `kill_timeout` of a task.
        pub max_kill_timeout: Duration = NodeConfig::DEFAULT_MAX_KILL_TIMEOUT;
        /// Whether an OOM kill ends the whole task (cgroup v2).
        pub oom_kills_task: bool = true;
        /// Parent cgroup of all tasks.
        pub cgroup_parent: String = NodeConfig::DEFAULT_CGROUP_PARENT.to_owned();
        /// Name of the bridge for groups in `bridge` mode.
        pub bridge_network_name: String = NetworkConfig::DEFAULT_BRIDGE.to_owned();
        /// IPv4 subnet of the bridge; by default a free one.
        pub bridge_network_subnet: Option<Ipv4Net> = None, from parse_subnet;
        /// IPv6 subnet of the bridge; by default none.
        pub bridge_network_subnet_ipv6: Option<Ipv6Net> = None, from parse_subnet;
        /// Whether allocations can use their own published ports.
        pub bridge_network_hairpin_mode: bool = NetworkConfig::DEFAULT_HAIRPIN;
        /// MTU of the bridge; by default the uplink's, up to 1500.
        pub bridge_network_mtu: Option<u32> = None, from check_mtu;
        /// Whether the node may route between its other networks.
        pub bridge_network_allow_routing: bool = false;
        /// Directories with CNI plugins, separated by colons.
        pub cni_path: String = NetworkConfig::DEFAULT_CNI_PATH.to_owned();
        /// Directory with the configuration of CNI networks.
        pub cni_config_dir: PathBuf = NetworkConfig::DEFAULT_CNI_CONFIG_DIR.into();
        /// Host paths that `exec` and `java` tasks see; see below.
        pub chroot_env: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    }
}

settings! {
    /// Resources that allocations cannot use.
    pub struct Reserved {
        /// CPU capacity in MHz that jobs cannot use.
        pub cpu: u64 = 0;
        /// Memory in MiB that jobs cannot use. With 0, some is still held back.
        pub memory: u64 = 0;
        /// Whether jobs cannot reserve the memory that is held back.
        pub own_memory: bool = false;
        /// Cores that jobs cannot reserve, such as `0-1`.
        pub cores: Vec<u16> = Vec::new(), from parse_cores;
        /// Disk space in MiB that jobs cannot use.
        pub disk: u64 = 0;
        /// Ports that jobs cannot use, such as `22,80,8500-8600`.
        pub reserved_ports: Vec<u16> = Vec::new(), from parse_ports;
    }
}

settings! {
    /// A named group of this machine's addresses, which the ports of a job can select.
    pub struct HostNetwork {
        /// Subnet whose addresses belong to the group.
        pub cidr: Option<IpNet> = None, from parse_subnet;
        /// Interface whose addresses belong to the group.
        pub interface: Option<String> = None, from parse_interface;
        /// Ports that jobs cannot use.
        pub reserved_ports: Vec<u16> = Vec::new(), from parse_ports;
    }
    check Self::check_addresses;
}

settings! {
    pub struct HostVolume {
        /// Absolute path of a directory, file or socket.
        pub path: PathBuf = PathBuf::new();
        /// Whether jobs can only read it.
        pub read_only: bool = false;
    }
    check Self::check_path;
}

settings! {
    /// A group of identical devices.
    pub struct Device {
        /// IDs of the devices, one for each.
        pub ids: Vec<String> = Vec::new();
        /// Attributes of the devices, for constraints in jobs.
        pub attributes: BTreeMap<String, String> = BTreeMap::new();
    }
    check Self::check_ids;
}

impl HostNetwork {
    fn check_addresses(&self) -> Result<(), String> {
        let is_named = self.cidr.is_some() || self.interface.is_some();
        if is_named { Ok(()) } else { Err("needs a `cidr` or an `interface`, to know which addresses belong to it".to_owned()) }
    }
}

impl HostVolume {
    fn check_path(&self) -> Result<(), String> {
        if self.path.as_os_str().is_empty() { Err("`path` is missing".to_owned()) } else { Ok(()) }
    }
}

impl Device {
    fn check_ids(&self) -> Result<(), String> {
        let distinct: BTreeSet<_> = self.ids.iter().collect();
        if distinct.is_empty() || distinct.len() != self.ids.len() || self.ids.iter().any(String::is_empty) {
            return Err("ids must name every device once, such as [\"0\", \"1\"]".to_owned());
        }
        Ok(())
    }
}

/// `vendor/type/model`, the label of a `device` block.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub struct DeviceName {
    pub vendor: String,
    pub kind: String,
    pub model: String,
}

impl TryFrom<String> for DeviceName {
    type Error = &'static str;

    fn try_from(label: String) -> Result<Self, Self::Error> {
        match label.split('/').collect::<Vec<_>>()[..] {
            [vendor, kind, model] if ![vendor, kind, model].contains(&"") => {
                Ok(Self { vendor: vendor.to_owned(), kind: kind.to_owned(), model: model.to_owned() })
            }
            [_, _, _] => Err("vendor, type and model must not be empty"),
            _ => Err("the label must be \"vendor/type/model\", such as \"nvidia/gpu/A100\""),
        }
    }
}

fn parse_interface(text: String) -> Result<Option<String>, String> {
    config_address::expand(&text).map(|name| Some(name).filter(|name| !name.is_empty()))
}

fn parse_cores(text: String) -> Result<Vec<u16>, String> {
    parse_ports(text.clone()).map_err(|_| format!("{text:?} is not a list of cores such as \"0,2-3\""))
}

impl ClientSection {
    /// A value of 0 means the default.
    pub fn dynamic_ports(&self) -> std::ops::RangeInclusive<u16> {
        let or = |port: u16, default: &u16| if port == 0 { *default } else { port };
        or(self.min_dynamic_port, DYNAMIC_PORTS.start())..=or(self.max_dynamic_port, DYNAMIC_PORTS.end())
    }

    pub fn offers_driver(&self, name: &str) -> bool {
        let is_in = |names: &[String]| names.iter().any(|listed| listed == name);
        (self.driver_allowlist.is_empty() || is_in(&self.driver_allowlist)) && !is_in(&self.driver_denylist)
    }

    /// A value of 0 means the default.
    pub fn garbage(&self) -> GarbageOptions {
        let default = GarbageOptions::default();
        GarbageOptions {
            max_ended: if self.gc_max_allocs == 0 { default.max_ended } else { self.gc_max_allocs },
            max_disk_usage: self.gc_disk_usage_threshold,
            max_inode_usage: self.gc_inode_usage_threshold,
            interval: if self.gc_interval.is_zero() { default.interval } else { self.gc_interval },
            parallel_removals: if self.gc_parallel_destroys == 0 { default.parallel_removals } else { self.gc_parallel_destroys },
            result_retention: if self.result_retention.is_zero() { default.result_retention } else { self.result_retention },
            result_archive_size: self.result_archive_mb.map(|size| size.saturating_mul(1 << 20)),
        }
    }

    /// The settings for the networks of allocations. Reads the machine's routes if no subnet is set.
    pub fn network(&self, data_dir: &Path) -> NetworkConfig {
        let config = NetworkConfig {
            bridge: self.bridge_network_name.clone(),
            subnet_v6: self.bridge_network_subnet_ipv6,
            hairpin: self.bridge_network_hairpin_mode,
            mtu: self.bridge_network_mtu,
            allow_routing: self.bridge_network_allow_routing,
            cni_path: std::env::split_paths(&self.cni_path).collect(),
            cni_config_dir: self.cni_config_dir.clone(),
            ..NodeConfig::new(data_dir.to_owned()).bridge
        };
        NetworkConfig { subnet: self.bridge_network_subnet.unwrap_or_else(|| config.default_subnet()), ..config }
    }
}

fn check_percentage(value: f64) -> Result<Option<f64>, String> {
    if (0.0..=100.0).contains(&value) {
        Ok(Some(value).filter(|value| *value > 0.0))
    } else {
        Err(format!("{value} is not between 0 and 100"))
    }
}

fn parse_rate(text: String) -> Result<Option<u64>, String> {
    // With less, neighbours would take a download for stalled.
    let rate = pannier_util::byte_size::parse_size(&text).ok().filter(|rate| *rate >= 10_000);
    rate.map(Some).ok_or_else(|| format!("{text:?} is not a number of bytes per second from \"10kB\" up; 1 Mbit/s is \"125kB\""))
}

fn check_mtu(mtu: u32) -> Result<Option<u32>, String> {
    if MTU_RANGE.contains(&mtu) {
        Ok(Some(mtu))
    } else {
        Err(format!("{mtu} is not between {} and {}", MTU_RANGE.start(), MTU_RANGE.end()))
    }
}

fn parse_subnet<T: FromStr>(text: String) -> Result<Option<T>, String> {
    let subnet = text.parse().map(Some);
    subnet.map_err(|_| format!("{text:?} is not a subnet such as \"172.26.64.0/20\" or \"fd00:1::/64\""))
}

pub fn parse_ports(text: String) -> Result<Vec<u16>, String> {
    let problem = |part: &str| format!("{part:?} is neither a port nor a range such as 8500-8600");
    let mut ports = Vec::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u16, u16) = (first.parse().map_err(|_| problem(part))?, last.parse().map_err(|_| problem(part))?);
        if first > last {
            return Err(problem(part));
        }
        ports.extend(first..=last);
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::parse_ports;

    #[test]
    fn ports_are_single_or_ranges() {
        assert_eq!(parse_ports("22, 80,8500-8502".to_owned()).unwrap(), [22, 80, 8500, 8501, 8502]);
        assert!(parse_ports("9-3".to_owned()).is_err() && parse_ports("http".to_owned()).is_err());
    }
}
