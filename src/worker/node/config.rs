//! The configuration of a node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ipnet::IpNet;

use crate::allocations::garbage::GarbageOptions;
use crate::machine::devices::CDI_DIRS;
use crate::machine::host::{Host, Linux};
use crate::offline::offline_cache::OfflineCacheOptions;
use pannier_artifacts::ArtifactOptions;
use pannier_model::node::DEFAULT_HTTP_PORT;
use pannier_model::{DeviceGroup, HostVolume, MebiBytes, MegaHertz, Text};
use pannier_network::{NetworkConfig, NetworkError};
use pannier_volumes::Store;
use pannier_volumes::plugin::Plugins;

#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Holds `client/` (id, journal, run directories) and, unless `alloc_dir` says otherwise, `alloc/`.
    pub data_dir: PathBuf,
    /// `None`: `<data_dir>/alloc`.
    pub alloc_dir: Option<PathBuf>,
    /// `None`: the host's name.
    pub name: Option<Text>,
    pub region: Text,
    pub datacenter: Text,
    pub class: Text,
    pub pool: Text,
    pub meta: BTreeMap<Text, Text>,
    /// Attributes that the agent adds to the measured ones.
    pub attributes: BTreeMap<Text, Text>,
    /// `ip:port` at which this node's HTTP API is reached.
    pub http_address: Text,
    /// The interface whose address is announced to tasks; `None`: the interface with the default route.
    pub network_interface: Option<Text>,
    /// The operator has chosen that interface, so a port that asks for all addresses gets only its address.
    pub limits_ports: bool,
    pub host_networks: Vec<HostNetwork>,
    pub reserved: Reserved,
    /// Devices that the operator lists. They replace detected devices with the same id.
    pub devices: Vec<DeviceGroup>,
    /// Directories with CDI specifications of devices. Later directories take precedence.
    pub cdi_dirs: Vec<PathBuf>,
    pub host_volumes: BTreeMap<Text, HostVolume>,
    /// Holds the data of the volumes that the cluster manages.
    pub volumes_dir: PathBuf,
    pub volume_plugin_dir: PathBuf,
    /// Replaces the measured value, like the next two fields.
    pub cpu_total_compute: Option<MegaHertz>,
    pub memory_total: Option<MebiBytes>,
    pub disk_total: Option<MebiBytes>,
    /// The upper limit of a task's `kill_timeout`.
    pub max_kill_timeout: Duration,
    /// For allocations with their own network namespace. Its state is below [`NodeConfig::client_dir`].
    pub bridge: NetworkConfig,
    /// `None`: allocations on the bridge use the machine's name servers.
    pub network_services: Option<Arc<dyn NetworkServices>>,
    /// The tunnel and the keeper leave the agent's cgroup for this one, so that they survive when that is killed.
    pub helper_cgroup: Option<PathBuf>,
    pub artifacts: ArtifactOptions,
    pub offline_cache: OfflineCacheOptions,
    pub garbage: GarbageOptions,
    /// In bytes. `None`: a part of the disk.
    pub log_archive_size: Option<u64>,
    /// That of the ingress, if it has one.
    pub access_log: Option<PathBuf>,
    /// Whether to end allocations that use more disk space than their group's `ephemeral_disk`.
    pub enforce_ephemeral_disk: bool,
    /// Whether the disk has room for two versions of a job: the running one, and the next or the previous one.
    pub download_before_stop: bool,
    /// Whether the node saves traffic to the servers; see [`pannier_model::metered_link`].
    pub metered_link: bool,
    /// Whether an operator may run commands on the machine.
    pub allows_node_exec: bool,
    /// Whether callers of the API may run commands in tasks.
    pub allows_task_exec: bool,
    /// The only cores that jobs can reserve. Empty: all.
    pub reservable_cores: Vec<u16>,
    /// The range from which dynamic ports are taken.
    pub dynamic_ports: std::ops::RangeInclusive<u16>,
    pub vault: crate::VaultOptions,
    /// Whether every user of the machine may use the agent's API without a token. The agent can end that at any time.
    pub is_open_to_local_users: Arc<AtomicBool>,
    /// The directories in which backups may be stored.
    pub backup_dirs: Vec<PathBuf>,
    /// The cgroup, relative to the cgroup mounts, below which tasks run.
    pub cgroup_parent: Text,
    pub host: Arc<dyn Host>,
}

/// The services that the agent offers inside each network on the bridge. Both calls can be repeated.
pub trait NetworkServices: std::fmt::Debug + Send + Sync {
    /// Starts the services in a network that exists. Returns the address of its name server, if it has one.
    fn attach<'a>(&'a self, network: &'a str) -> BoxFuture<'a, Result<Option<IpAddr>, NetworkError>>;

    /// Stops them. Until then, their sockets keep the network's namespace alive.
    fn detach<'a>(&'a self, network: &'a str) -> BoxFuture<'a, ()>;
}

/// Addresses of the node that ports can request by name: those in a subnet, on an interface, or both.
#[derive(Clone, Debug)]
pub struct HostNetwork {
    pub name: Text,
    pub cidr: Option<IpNet>,
    pub interface: Option<Text>,
}

/// Resources of the node that are not available to tasks.
#[derive(Clone, Debug, Default)]
pub struct Reserved {
    pub cpu: MegaHertz,
    pub memory: MebiBytes,
    pub disk: MebiBytes,
    pub ports: Vec<u16>,
    /// Ids of cores that tasks cannot reserve.
    pub cores: Vec<u16>,
}

/// External plugins name their directories by the ids or names of volumes. Neither can start with `_`.
pub(crate) fn volume_store(volumes_dir: &Path, client_dir: &Path) -> Store {
    Store::guarded(volumes_dir.join("_mkdir"), client_dir.join("host-volumes-disk"))
}

impl NodeConfig {
    pub const DEFAULT_REGION: &str = "global";
    pub const DEFAULT_DATACENTER: &str = "dc1";
    pub const DEFAULT_POOL: &str = "default";
    /// systemd forces a reboot after this time.
    pub const DEFAULT_MAX_KILL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
    pub const DEFAULT_CGROUP_PARENT: &str = "pannier";

    /// The defaults.
    pub fn new(data_dir: PathBuf) -> Self {
        Self {
            bridge: NetworkConfig::new(data_dir.join("client/network")),
            network_services: None,
            helper_cgroup: None,
            host: Arc::new(Linux),
            volumes_dir: data_dir.join("host_volumes"),
            volume_plugin_dir: data_dir.join("host_volume_plugins"),
            data_dir,
            alloc_dir: None,
            name: None,
            region: Self::DEFAULT_REGION.into(),
            datacenter: Self::DEFAULT_DATACENTER.into(),
            class: "".into(),
            pool: Self::DEFAULT_POOL.into(),
            meta: BTreeMap::new(),
            attributes: BTreeMap::new(),
            http_address: format!("127.0.0.1:{DEFAULT_HTTP_PORT}").into(),
            network_interface: None,
            limits_ports: false,
            host_networks: Vec::new(),
            reserved: Reserved::default(),
            devices: Vec::new(),
            cdi_dirs: CDI_DIRS.map(PathBuf::from).to_vec(),
            host_volumes: BTreeMap::new(),
            cpu_total_compute: None,
            memory_total: None,
            disk_total: None,
            max_kill_timeout: Self::DEFAULT_MAX_KILL_TIMEOUT,
            artifacts: ArtifactOptions::default(),
            offline_cache: OfflineCacheOptions::default(),
            garbage: GarbageOptions::default(),
            log_archive_size: None,
            access_log: None,
            enforce_ephemeral_disk: false,
            download_before_stop: true,
            metered_link: false,
            allows_node_exec: false,
            allows_task_exec: true,
            reservable_cores: Vec::new(),
            dynamic_ports: pannier_model::network::DYNAMIC_PORTS,
            vault: crate::VaultOptions::default(),
            is_open_to_local_users: Arc::default(),
            backup_dirs: Vec::new(),
            cgroup_parent: Self::DEFAULT_CGROUP_PARENT.into(),
        }
    }

    /// Directory of the node id, the journal and the run directories.
    pub fn client_dir(&self) -> PathBuf {
        self.data_dir.join("client")
    }

    /// Run directories hold sockets, and the kernel limits a socket's path to 107 bytes. So this path is short.
    pub fn run_root(&self) -> PathBuf {
        self.client_dir().join("run")
    }

    pub fn volume_store(&self) -> Store {
        volume_store(&self.volumes_dir, &self.client_dir())
    }

    pub fn volume_plugins(&self) -> Plugins {
        Plugins { directory: self.volume_plugin_dir.clone(), volumes_dir: self.volumes_dir.clone(), node_pool: self.pool.to_string() }
    }

    pub fn alloc_root(&self) -> PathBuf {
        self.alloc_dir.clone().unwrap_or_else(|| self.data_dir.join("alloc"))
    }
}
