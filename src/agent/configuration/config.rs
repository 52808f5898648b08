//! The agent's configuration. It is built from defaults, then files in order, then flags. The fields of [`AgentConfig`] are the keys of the
//! files, and their comments are the manual's page `configuration`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use super::config_address;
use super::config_audit::Audit;
pub use super::config_client::ClientSection;
use super::config_ingress::IngressSection;
pub use super::config_server::{ServerSection, SharedSecret};
use super::optional_port::OptionalPort;
use pannier_api::ServeConfig;
use pannier_auth::JoinTokenText;
use pannier_front::BrowserGuard;
use pannier_model::node::DEFAULT_HTTP_PORT;
use pannier_node::{NodeConfig, VaultOptions};
use pannier_raft::SnapshotThresholds;
use pannier_runtime::drivers::docker::DockerOptions;
use pannier_runtime::drivers::isolated::IsolationOptions;
use pannier_runtime::drivers::qemu::QemuOptions;
use pannier_runtime::drivers::raw_exec::RawExecOptions;
use pannier_server::certificates;
use pannier_util::log_file::LogFile;
use pannier_util::settings;

/// Nomad's default.
pub const DEFAULT_RPC_PORT: u16 = 4647;

/// The default for all agents except dev agents.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/pannier";

settings! {
    /// All settings of an agent.
    pub struct AgentConfig {
        /// Name of the region that the agent belongs to.
        pub region: String = NodeConfig::DEFAULT_REGION.to_owned();
        /// Datacenter of the agent, which jobs can select.
        pub datacenter: String = NodeConfig::DEFAULT_DATACENTER.to_owned();
        /// Name of the agent; by default the host name.
        pub name: String = String::new();
        /// Directory for the agent's data; by default `/var/lib/pannier`.
        pub data_dir: Option<PathBuf> = None;
        /// IP address to listen on; the default is explained below.
        pub bind_addr: Option<IpAddr> = None, from parse_ip;
        pub addresses: Addresses = Addresses::default();
        pub advertise: Advertise = Advertise::default();
        pub ports: Ports = Ports::default();
        /// DNS servers for names outside of the cluster; by default the host's.
        pub recursors: Option<Vec<SocketAddr>> = None, from parse_name_servers;
        /// Lowest level to log: `TRACE`, `DEBUG`, `INFO`, `WARN` or `ERROR`.
        pub log_level: String = "INFO".to_owned(), on reload applied;
        /// Whether each log line is a JSON object.
        pub log_json: bool = false;
        /// File or directory for the log, in addition to standard error.
        pub log_file: Option<PathBuf> = None;
        /// Size of `log_file` in bytes at which a new file begins; 0: no limit.
        pub log_rotate_bytes: u64 = 0;
        /// Age of `log_file` at which a new file begins.
        pub log_rotate_duration: Duration = Duration::from_secs(24 * 3600);
        /// Number of old log files to keep; 0 or -1: all.
        pub log_rotate_max_files: i64 = 0;
        pub tls: Tls = Tls::default();
        pub acl: Acl = Acl::default();
        pub audit: Audit = Audit::default();
        pub certificates: certificates::Settings = certificates::Settings::default();
        pub limits: Limits = Limits::default();
        /// HTTP headers to add to every response.
        pub http_api_response_headers: BrowserGuard = BrowserGuard::default(), from |headers: BTreeMap<_, _>| BrowserGuard::new(&headers);
        pub server: ServerSection = ServerSection::default();
        pub client: ClientSection = ClientSection::default();
        pub ingress: IngressSection = IngressSection::default();
        pub vault: VaultOptions = VaultOptions::default();
        pub plugin: Plugins = Plugins::default();
    } also {
        pub dev: bool = false;
        /// Whether `-client` enables the node, at this start or an earlier one.
        pub client_by_flag: bool = false;
        pub cluster: ClusterSection = ClusterSection::default();
        /// Names in the files that only Nomad uses.
        pub unused: Vec<String> = Vec::new();
        /// Names in the files that stay without effect on this machine; see [`super::unobeyed`].
        pub ignored: Vec<String> = Vec::new();
    }
}

settings! {
    pub struct Addresses {
        /// IP addresses for the HTTP API, separated by spaces; see below.
        pub http: Vec<IpAddr> = Vec::new(), from |text: String| config_address::several(&text);
        /// IP address for traffic between agents; by default `bind_addr`.
        pub rpc: Option<IpAddr> = None, from parse_ip;
    }
}

settings! {
    pub struct Advertise {
        /// Address at which other agents reach this one, such as behind NAT.
        pub rpc: Option<SocketAddr> = None, from |text: String| config_address::with_port(&text).map(Some);
    }
}

settings! {
    pub struct Ports {
        /// Port of the HTTP API and the web interface.
        pub http: u16 = DEFAULT_HTTP_PORT;
        /// Port for traffic between agents; by default 4647.
        pub rpc: Option<u16> = None;
        /// Port of the DNS server on loopback; 0 or -1: off.
        pub dns: OptionalPort = OptionalPort(Some(8600));
        /// Port of the subset of Consul's HTTP API, on loopback; 0: off.
        pub consul: OptionalPort = OptionalPort(None);
    }
}

settings! {
    /// The cluster creates and renews keys and certificates itself. The operator can only choose where TLS is not used.
    pub struct Tls {
        /// Whether the HTTP API requires TLS from other machines.
        pub http: bool = true;
        /// Cannot be `false`: traffic between agents is always encrypted.
        pub rpc: bool = true, from parse_rpc;
        /// No effect: clients of the HTTP API are identified by their token.
        pub verify_https_client: bool = false;
    }
}

settings! {
    pub struct Acl {
        /// Who needs a token for the HTTP API; see below.
        pub enabled: Option<bool> = None;
    }
}

settings! {
    pub struct Limits {
        /// Maximum number of HTTP connections per IP address; 0: no limit.
        pub http_max_conns_per_client: usize = ServeConfig::default().max_connections_per_client;
    }
}

settings! {
    /// The settings of the task drivers.
    pub struct Plugins {
        pub docker: Plugin<DockerOptions> = Plugin::default();
        pub exec: Plugin<IsolationOptions> = Plugin::default();
        pub java: Plugin<IsolationOptions> = Plugin::default();
        pub mock_driver: Plugin<MockOptions> = Plugin::default();
        pub qemu: Plugin<QemuOptions> = Plugin::default();
        pub raw_exec: Plugin<RawExecOptions> = Plugin::default();
    }
}

settings! {
    pub struct Plugin<T> {
        pub config: T = T::default();
    }
}

settings! {
    pub struct MockOptions {
        /// Whether jobs can use the driver, which only simulates tasks.
        pub enabled: bool = false;
    }
}

/// How this agent joins a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterSection {
    /// Create a new cluster, unless the data directory already belongs to one.
    pub bootstrap: bool,
    /// Servers to join, `host` or `host:port`: those in all blocks of the files, and those in flags.
    pub join: Vec<String>,
    pub join_token: Option<JoinTokenText>,
    /// The id of the configured token if it is for the cluster that `operator recover` has replaced.
    pub outdated_token: Option<u128>,
    /// The addresses in this server's certificate; empty if the data directory belongs to no cluster.
    pub known_by: Vec<IpAddr>,
}

fn parse_ip(text: String) -> Result<Option<IpAddr>, String> {
    config_address::ip(&text).map(Some)
}

/// Parses `ip` or `ip:port`.
fn parse_name_servers(texts: Vec<String>) -> Result<Option<Vec<SocketAddr>>, String> {
    let server = |text: &String| {
        let with_port = text.parse().or_else(|_| text.parse().map(|address: IpAddr| SocketAddr::new(address, 53)));
        with_port.map_err(|_| format!("{text:?} is no address of a name server"))
    };
    texts.iter().map(server).collect::<Result<_, _>>().map(Some)
}

fn parse_rpc(is_on: bool) -> Result<bool, &'static str> {
    if is_on { Ok(true) } else { Err("what agents say to each other is always encrypted") }
}

impl AgentConfig {
    /// The settings of a dev agent: server and client in one process on loopback, with `raw_exec`, `mock_driver` and container volumes
    /// enabled. Nothing is kept unless a data directory is configured.
    pub fn dev() -> Self {
        let mut config = Self { dev: true, ingress: IngressSection::dev(), ..Self::default() };
        config.ports.consul = OptionalPort(Some(8500));
        config.server.enabled = true;
        config.client.enabled = true;
        config.server.cluster_network = true;
        let plugin = &mut config.plugin;
        plugin.raw_exec.config.enabled = true;
        plugin.mock_driver.config.enabled = true;
        plugin.docker.config.volumes.enabled = true;
        plugin.qemu.config.image_paths = vec!["/".into()];
        config
    }

    /// The configured name, otherwise the host name.
    pub fn node_name(&self) -> String {
        if !self.name.is_empty() {
            return self.name.clone();
        }
        let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        host.unwrap_or_else(|| "localhost".to_owned())
    }

    /// The configured address. By default a server that others must reach listens on all addresses, and any other agent on loopback.
    pub fn bind_addr(&self) -> IpAddr {
        let is_loopback =
            |address: &String| address.starts_with("127.") || address.starts_with("localhost") || address.starts_with("[::1]");
        let cluster = &self.cluster;
        let is_known = cluster.known_by.iter().any(|address| !address.is_loopback());
        let is_reached = cluster.bootstrap || is_known || self.server.bootstrap_expect > 1 || !cluster.join.iter().all(is_loopback);
        let default = if self.server.enabled && is_reached { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
        self.bind_addr.unwrap_or(default.into())
    }

    /// The addresses of the HTTP API, at least one.
    pub fn http_addresses(&self) -> Vec<SocketAddr> {
        let default = [self.bind_addr()];
        let addresses = if self.addresses.http.is_empty() { default.as_slice() } else { self.addresses.http.as_slice() };
        addresses.iter().map(|address| SocketAddr::new(*address, self.ports.http)).collect()
    }

    pub fn serve_config(&self) -> ServeConfig {
        ServeConfig { max_connections_per_client: self.limits.http_max_conns_per_client, ..ServeConfig::default() }
    }

    /// Everything that is contradictory or does not fit this machine, each with a way to fix it.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.ingress_problems();
        if self.server.raft_snapshot_threshold == 0 {
            problems.push("server.raft_snapshot_threshold must be at least 1".to_owned());
        }
        if self.client.metered_link && self.server.enabled {
            problems.push("a server cannot save traffic: remove client.metered_link, or run this node without a server".to_owned());
        }
        if self.client.dynamic_ports().is_empty() {
            problems.push("client.min_dynamic_port must not be above client.max_dynamic_port".to_owned());
        }
        if self.client.disable_remote_exec && self.client.allow_node_exec {
            problems.push("client.disable_remote_exec forbids what client.allow_node_exec allows: remove one of them".to_owned());
        }
        problems.extend(self.client.enabled.then(|| self.vault.problem()).flatten());
        problems.extend(self.data_dir.as_deref().and_then(crate::storage::layout::foreign_owner));
        let cluster = &self.cluster;
        if self.dev && self.names_others() {
            problems.push("a dev agent is alone: leave out -dev, or what names others (-bootstrap, -bootstrap-expect, -join)".to_owned());
        }
        if cluster.bootstrap && !self.server.enabled {
            problems.push("-bootstrap founds a cluster with its first server: add -server".to_owned());
        }
        // With `bootstrap_expect`, `join` lists all servers, and the file is the same on each of them.
        let joins = !cluster.join.is_empty() && self.server.bootstrap_expect <= 1;
        if cluster.bootstrap && (cluster.join_token.is_some() || joins) {
            problems.push("-bootstrap founds a new cluster, -join joins one: give one of them".to_owned());
        }
        if cluster.join_token.is_some() && cluster.join.is_empty() {
            problems.push("-token without -join: name the address of a server to join".to_owned());
        }
        let is_protected = self.tls.http && self.needs_token();
        let is_explicit = self.bind_addr.is_some() || !self.addresses.http.is_empty();
        if !is_protected && !is_explicit && !self.dev && !self.bind_addr().is_loopback() {
            problems
                .push("an HTTP API without TLS or token (tls.http, acl.enabled) needs an address to listen on: set bind_addr".to_owned());
        }
        if let Some(dir) = self.data_dir.as_ref().filter(|dir| !dir.is_absolute()) {
            problems.push(format!("data_dir must be an absolute path, not {}", dir.display()));
        }
        // Checked only here: a dead network mount blocks every access to it, and heartbeats must not wait.
        let directories =
            [("host_volumes_dir", &self.client.host_volumes_dir), ("host_volume_plugin_dir", &self.client.host_volume_plugin_dir)];
        for (name, path) in directories {
            if let Some(path) = path.as_ref().filter(|path| !path.is_absolute()) {
                problems.push(format!("client.{name} must be absolute, not {}", path.display()));
            }
        }
        for (name, volume) in self.client.host_volume.iter().filter(|_| self.client.enabled) {
            let path = volume.path.display();
            if !volume.path.is_absolute() {
                problems.push(format!("client.host_volume {name:?}: path must be absolute, not {path}"));
            } else if let Err(error) = std::fs::metadata(&volume.path) {
                problems.push(format!("client.host_volume {name:?}: {path}: {error}"));
            }
        }
        problems
    }

    /// Whether requests to the HTTP API need a token if they come from other machines.
    pub fn needs_token(&self) -> bool {
        self.acl.enabled != Some(false)
    }

    /// Whether requests from this machine need a token, too.
    pub fn needs_token_on_loopback(&self) -> bool {
        self.acl.enabled == Some(true)
    }

    pub fn log_file(&self) -> Option<LogFile> {
        Some(LogFile {
            path: self.log_file.clone()?,
            max_bytes: self.log_rotate_bytes,
            max_age: self.log_rotate_duration,
            max_files: usize::try_from(self.log_rotate_max_files).unwrap_or(0),
            // The operator's umask decides who can read the log.
            mode: 0o666 & !pannier_runtime::umask::before().unwrap_or(0),
        })
    }

    /// The servers to join that the files name.
    pub fn servers_in_files(&self) -> Vec<String> {
        let (server, client) = (&self.server, &self.client);
        let blocks = [&server.server_join, &client.server_join].into_iter().flat_map(|join| [&join.retry_join, &join.start_join]);
        blocks.chain([&server.retry_join, &server.start_join, &client.servers]).flat_map(|servers| servers.0.clone()).collect()
    }

    pub fn snapshot_thresholds(&self) -> SnapshotThresholds {
        SnapshotThresholds { entries: self.server.raft_snapshot_threshold, ..SnapshotThresholds::default() }
    }

    /// Whether this agent is part of a cluster. An agent on loopback that names no others is not, so it needs no certificates, no tokens
    /// and no RPC port. A dev agent is not, even if its configuration has an RPC port.
    pub fn is_clustered(&self) -> bool {
        let has_rpc_port = self.ports.rpc.is_some() && !self.dev;
        self.names_others() || !self.server.enabled || self.is_reachable() || has_rpc_port || self.needs_token_on_loopback()
    }

    /// Whether this agent listens on an address that other machines can reach.
    pub fn is_reachable(&self) -> bool {
        !self.http_addresses().iter().chain([&self.rpc_address()]).all(|address| address.ip().is_loopback())
    }

    fn names_others(&self) -> bool {
        let cluster = &self.cluster;
        cluster.bootstrap || !cluster.known_by.is_empty() || !cluster.join.is_empty() || self.server.bootstrap_expect > 1
    }

    pub fn rpc_address(&self) -> SocketAddr {
        SocketAddr::new(self.addresses.rpc.unwrap_or_else(|| self.bind_addr()), self.ports.rpc.unwrap_or(DEFAULT_RPC_PORT))
    }
}
