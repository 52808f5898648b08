//! The `doctor` command: checks whether this machine can join a cluster, and prints one line for each requirement.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use nix::sys::statvfs::{FsFlags, statvfs};
use serde_json::json;

use super::AgentError;
use super::clock::compare_with_closest;
use super::cluster::known_servers::with_ports;
use super::cluster::revocation::REVOKED_FILE;
use super::configuration::config::{AgentConfig, DEFAULT_DATA_DIR, DEFAULT_RPC_PORT};
use super::configuration::config_file;
use pannier_api::ROOT_SOCKET;
use pannier_api::client::{Address, Client, ClientOptions};
use pannier_artifacts::git_process::is_installed;
use pannier_cli::{AgentArgs, DoctorArgs};
use pannier_isolation::apparmor;
use pannier_isolation::crypto_sockets::{self, CryptoSockets};
use pannier_model::cluster_network::{DEFAULT_PORT, Phase};
use pannier_network::{InputFilters, Inspection, NetworkConfig, NetworkManager, NftSupport, Protocol};
use pannier_node::Outage;
use pannier_runtime::cgroup::{CgroupLayer, CgroupMode, Controller};
use pannier_runtime::drivers::raw_exec::RawExecOptions;
use pannier_runtime::drivers::{self, DriversConfig};
use pannier_runtime::shim::pidfd::Pidfd;
use pannier_tls::{CLOCK_SKEW, ClockComparison, Credentials, PeerCertificate};
use pannier_util::clock::Timestamp;

/// Images and logs need this much free disk space.
const MIN_FREE_MIB: u64 = 1024;

/// The configuration of an installed agent.
const CONFIG_DIR: &str = "/etc/pannier.d";

/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Fine,
    /// The agent works, but something will be missing.
    Limited,
    /// The agent does not work.
    Broken,
}

struct Finding {
    verdict: Verdict,
    subject: String,
    /// The state, and what to do about it.
    text: String,
}

impl Finding {
    fn new(verdict: Verdict, subject: &str, text: impl Into<String>) -> Self {
        Self { verdict, subject: subject.to_owned(), text: text.into() }
    }

    /// Adds what the machine's firewalls do to the port that this finding is about.
    fn behind(mut self, filters: &InputFilters, protocol: Protocol, port: u16) -> Self {
        if let Some(closed) = filters.check(protocol, port) {
            self.text = format!("{}; {closed}", self.text);
            if self.verdict == Verdict::Fine && !closed.has_exceptions() {
                self.verdict = Verdict::Limited;
            }
        } else if !nix::unistd::geteuid().is_root() {
            self.text += "; only root can see whether a firewall closes it";
        }
        self
    }
}

/// Prints the findings. Returns 1 if an agent would not work.
pub fn run(args: &DoctorArgs) -> ExitCode {
    let (installed, defaults) = (installed_config(), AgentConfig::default());
    let config = installed.as_ref().and_then(|config| config.as_ref().ok()).unwrap_or(&defaults);
    let data_dir = args.data_dir.as_deref().or(config.data_dir.as_deref()).unwrap_or(Path::new(DEFAULT_DATA_DIR));
    let mut findings = vec![kernel(), cgroups(), namespaces()];
    // Only 32-bit x86 has `socketcall`.
    if cfg!(target_arch = "x86_64") {
        findings.push(af_alg(crypto_sockets::detect(), apparmor::is_available()));
    }
    findings.extend(network(config.client.network(data_dir)));
    findings.extend([clock(args, config, data_dir), resolver(), disk(data_dir), git(), btrfs()]);
    findings.extend(cfg!(target_feature = "crt-static").then(name_services));
    let filters = InputFilters::read(&config.client.network(data_dir));
    findings.extend(ports(config, data_dir, &filters));
    findings.extend(closed_address_port(&filters));
    findings.extend(ingress_ports(config, &filters));
    findings.extend(cluster_network(data_dir, &filters));
    findings.extend(task_drivers());
    findings.extend(with_ports(&args.join).iter().map(|address| server(address)));
    findings.extend(installed.iter().flat_map(installed_agent));
    findings.extend(contact(data_dir));
    // A wrong clock says nothing about the certificate.
    if !findings.iter().any(|finding| finding.subject == "clock" && finding.verdict == Verdict::Broken) {
        findings.extend(certificate(data_dir));
    }
    if args.json {
        let rows =
            findings.iter().map(|finding| json!({"Subject": finding.subject, "Verdict": word(finding.verdict), "Text": finding.text}));
        if !DoctorArgs::print_json(format!("{:#}", serde_json::Value::from_iter(rows))) {
            return ExitCode::FAILURE;
        }
    } else {
        for Finding { verdict, subject, text } in &findings {
            println!("{:<8} {subject:<16} {text}", word(*verdict));
        }
    }
    ExitCode::from(u8::from(findings.iter().any(|finding| finding.verdict == Verdict::Broken)))
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Fine => "fine",
        Verdict::Limited => "limited",
        Verdict::Broken => "broken",
    }
}

/// Tests the system call instead of the version, because distributions add it to older kernels.
fn kernel() -> Finding {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let name = format!("Linux {} on {}", release.trim(), std::env::consts::ARCH);
    match Pidfd::open(std::process::id().cast_signed()) {
        Ok(_) => Finding::new(Verdict::Fine, "kernel", name),
        Err(error) => Finding::new(
            Verdict::Limited,
            "kernel",
            format!("{name} can run a server, but no tasks: they need Linux 5.3 or later (pidfd_open: {error})"),
        ),
    }
}

fn namespaces() -> Finding {
    match pannier_isolation::support::missing() {
        None => Finding::new(Verdict::Fine, "namespaces", "tasks can be isolated"),
        Some(reason) => Finding::new(Verdict::Limited, "namespaces", reason),
    }
}

/// Tells whether 32-bit programs in tasks reach the kernel's crypto sockets, and how to prevent that.
fn af_alg(sockets: CryptoSockets, has_apparmor: bool) -> Finding {
    let remedy = match sockets {
        CryptoSockets::Blocked => return Finding::new(Verdict::Fine, "AF_ALG", "the kernel does not offer these sockets to tasks"),
        CryptoSockets::Module => "write `install af_alg /bin/false` to /etc/modprobe.d/af_alg.conf",
        CryptoSockets::BuiltIn => "add `initcall_blacklist=af_alg_init` to the kernel's arguments",
    };
    let (verdict, state) = if has_apparmor {
        (Verdict::Fine, "refused in containers with the AppArmor profile, but not to 32-bit programs in other tasks")
    } else {
        (Verdict::Limited, "32-bit programs in tasks may open these sockets, which gives root on a kernel with CVE-2026-31431")
    };
    Finding::new(verdict, "AF_ALG", format!("{state}; to block them, {remedy}, and restart the machine"))
}

/// Creates a bridge in a temporary network namespace, and examines the machine's own routes and firewalls.
fn network(config: NetworkConfig) -> Vec<Finding> {
    let mut nft = if config.nft.is_some() { NftSupport::Full } else { NftSupport::Missing };
    let manager = NetworkManager::new(config);
    let inspect = async {
        nft = manager.check().await?;
        manager.inspect().await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|error| error.to_string());
    let inspection = runtime.and_then(|runtime| runtime.block_on(inspect).map_err(|error| error.to_string()));
    let bridge = match &inspection {
        Ok(Inspection { subnet, mtu, .. }) => {
            Finding::new(Verdict::Fine, "bridge networks", format!("work, in {subnet} with an MTU of {mtu}"))
        }
        Err(reason) => Finding::new(Verdict::Limited, "bridge networks", format!("tasks can only use the machine's network: {reason}")),
    };
    [bridge, published_ports(nft)].into_iter().chain(inspection.iter().flat_map(firewalls)).collect()
}

fn firewalls(inspection: &Inspection) -> Vec<Finding> {
    let obstacles = inspection.obstacles.iter().map(|obstacle| {
        Finding::new(if obstacle.is_removed_by_agent() { Verdict::Fine } else { Verdict::Limited }, "firewall", obstacle.to_string())
    });
    let text = "off between the machine's other networks; `client { bridge_network_allow_routing = true }` allows it";
    obstacles.chain(inspection.prevents_routing.then(|| Finding::new(Verdict::Fine, "routing", text))).collect()
}

fn cgroups() -> Finding {
    // The detection makes groups, to see whether it may.
    let layer = CgroupLayer::detect(&format!("pannier-doctor-{}", std::process::id()));
    layer.remove_parent();
    if layer.mode() == CgroupMode::None && Path::new("/etc/init.d/cgroups").exists() {
        let text = "not mounted yet: the service of `pannier install` starts OpenRC's service cgroups, which mounts them";
        return Finding::new(Verdict::Fine, "cgroups", text);
    }
    if let Some(reason) = layer.disabled_reason() {
        return Finding::new(Verdict::Limited, "cgroups", format!("tasks run without limits: {reason}"));
    }
    let controllers = layer.hierarchies().controllers();
    if !controllers.contains(&Controller::Memory) {
        // This is the default on a Raspberry Pi.
        let text = "the kernel has no memory controller, so tasks may use all memory: add `cgroup_enable=memory cgroup_memory=1` to the end of the line in \
                    /boot/firmware/cmdline.txt (or to the kernel's arguments), and restart the machine";
        return Finding::new(Verdict::Limited, "cgroups", text);
    }
    Finding::new(Verdict::Fine, "cgroups", format!("{}, with limits for CPU and memory", layer.mode().name()))
}

fn published_ports(nft: NftSupport) -> Finding {
    match nft {
        NftSupport::Full => Finding::new(Verdict::Fine, "published ports", "by nftables"),
        NftSupport::WithoutMaps => Finding::new(
            Verdict::Limited,
            "published ports",
            "by a process of pannier, and the node cannot join the cluster network: upgrade nftables to 1.0 or later",
        ),
        NftSupport::Missing => Finding::new(
            Verdict::Limited,
            "published ports",
            "by a process of pannier, and bridge networks do not reach the outside: install nftables (on Debian, `apt-get install nftables`)",
        ),
    }
}

fn clock(args: &DoctorArgs, config: &AgentConfig, data_dir: &Path) -> Finding {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok();
    let with_servers = runtime.and_then(|runtime| {
        let mut servers = with_ports(&[&args.join[..], &config.cluster.join].concat());
        servers.extend(runtime.block_on(known_servers(data_dir)));
        let comparison = runtime.block_on(compare_with_closest(&servers));
        // A name lookup that hangs must not delay the report.
        runtime.shutdown_background();
        comparison
    });
    let with_certificate = || ClockComparison::of_own_certificate(own_certificate(data_dir)?.not_before, Timestamp::now());
    if let Some(comparison) = with_servers.or_else(with_certificate).filter(ClockComparison::is_significant) {
        let verdict = if comparison.difference() >= CLOCK_SKEW { Verdict::Broken } else { Verdict::Limited };
        return Finding::new(verdict, "clock", comparison.to_string());
    }
    const UNSYNCHRONISED: i32 = 5;
    match clock_state() {
        UNSYNCHRONISED => Finding::new(
            Verdict::Limited,
            "clock",
            "not synchronised: certificates and periodic jobs need the right time; start a time service, such as systemd-timesyncd or chrony",
        ),
        _ => Finding::new(Verdict::Fine, "clock", "synchronised"),
    }
}

/// The RPC addresses of the other servers in this machine's cluster. A client stores them; a server is asked, if it runs.
async fn known_servers(data_dir: &Path) -> Vec<String> {
    if let Ok(text) = fs::read_to_string(data_dir.join("client/servers")) {
        return text.lines().map(str::to_owned).collect();
    }
    let address = Address::Unix { path: data_dir.join(ROOT_SOCKET) };
    let client = Client::new(ClientOptions { address, token: None, namespace: None, region: None, tls: None });
    let Ok(Ok(found)) = tokio::time::timeout(CONNECT_TIMEOUT, client.server_members()).await else { return Vec::new() };
    let others = found.members.iter().filter(|member| member.name != found.server_name);
    others.filter_map(|member| Some(SocketAddr::new(member.addr.parse().ok()?, member.port).to_string())).collect()
}

/// The state of the kernel's clock.
#[allow(unsafe_code)] // There is no safe wrapper.
fn clock_state() -> i32 {
    // SAFETY: an all-zero structure changes nothing, and it outlives the call.
    unsafe {
        let mut question: nix::libc::timex = std::mem::zeroed();
        nix::libc::adjtimex(&raw mut question)
    }
}

fn resolver() -> Finding {
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    match text.lines().any(|line| line.trim_start().starts_with("nameserver")) {
        true => Finding::new(Verdict::Fine, "name servers", "set in /etc/resolv.conf"),
        false => {
            Finding::new(Verdict::Limited, "name servers", "/etc/resolv.conf names none: images cannot be pulled by a registry's name")
        }
    }
}

fn git() -> Finding {
    let (verdict, text) = match (is_installed("git"), is_installed("ssh")) {
        (true, true) => (Verdict::Fine, "installed, for sources and artifacts in repositories"),
        (true, false) => (Verdict::Limited, "sources and artifacts cannot use SSH: install OpenSSH's client (on Debian, openssh-client)"),
        (false, _) => (Verdict::Limited, "not installed: servers need it for sources, and nodes for artifacts in repositories"),
    };
    Finding::new(verdict, "git", text)
}

fn btrfs() -> Finding {
    match pannier_node::check_btrfs() {
        Ok(()) => Finding::new(Verdict::Fine, "btrfs", "usable, for volumes with a standby"),
        Err(problem) => Finding::new(Verdict::Limited, "btrfs", format!("this machine can have no volume with a standby: {problem}")),
    }
}

/// The static program cannot load the modules that `nsswitch.conf` names.
fn name_services() -> Finding {
    let text = "users come from /etc/passwd or `getent`; hosts only from /etc/hosts and DNS";
    Finding::new(Verdict::Fine, "users and hosts", text)
}

/// Checks the nearest directory that exists.
fn disk(data_dir: &Path) -> Finding {
    let existing = data_dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("/"));
    let subject = "disk";
    if !existing.is_dir() {
        return Finding::new(Verdict::Broken, subject, format!("{} is not a directory: choose another -data-dir", existing.display()));
    }
    match statvfs(existing) {
        Ok(found) if found.flags().contains(FsFlags::ST_RDONLY) => {
            let text = format!("{} is on a read-only file system: choose another -data-dir", existing.display());
            Finding::new(Verdict::Broken, subject, text)
        }
        Err(errno) => Finding::new(Verdict::Broken, subject, format!("{} cannot be used: {}", existing.display(), errno.desc())),
        Ok(found) => {
            // The types differ between architectures.
            #[allow(clippy::useless_conversion)]
            let free = u64::from(found.blocks_available()).saturating_mul(u64::from(found.fragment_size())) >> 20;
            let text = format!("{free} MiB free for {}", data_dir.display());
            match free >= MIN_FREE_MIB {
                true => Finding::new(Verdict::Fine, subject, text),
                false => Finding::new(Verdict::Limited, subject, format!("{text}: images and logs need more")),
            }
        }
    }
}

/// Checks the ports of the HTTP API and of RPC.
fn ports(config: &AgentConfig, data_dir: &Path, filters: &InputFilters) -> [Finding; 2] {
    // Only root can tell.
    let agent_runs = UnixStream::connect(data_dir.join(ROOT_SOCKET)).is_ok();
    let rpc = config.ports.rpc.unwrap_or(DEFAULT_RPC_PORT);
    // A node only opens connections.
    let is_only_node = config.client.enabled && !config.server.enabled;
    [(config.ports.http, "the HTTP API"), (rpc, "servers and nodes")].map(|(number, purpose)| {
        let finding = port(number, purpose, agent_runs);
        if is_only_node { finding } else { finding.behind(filters, Protocol::Tcp, number) }
    })
}

/// Servers and nodes receive the new address of a server at this UDP port, whatever their own RPC port is.
fn closed_address_port(filters: &InputFilters) -> Option<Finding> {
    filters.check(Protocol::Udp, DEFAULT_RPC_PORT)?;
    let finding = Finding::new(Verdict::Fine, &format!("UDP port {DEFAULT_RPC_PORT}"), "needed only if the address of a server can change");
    Some(finding.behind(filters, Protocol::Udp, DEFAULT_RPC_PORT))
}

fn ingress_ports(config: &AgentConfig, filters: &InputFilters) -> Vec<Finding> {
    let listeners = if config.ingress.enabled { config.ingress_listeners() } else { Vec::new() };
    let ports: BTreeSet<u16> = listeners.iter().flat_map(|listener| [listener.http_port, listener.https_port]).flatten().collect();
    let finding = |port| Finding::new(Verdict::Fine, &format!("port {port}"), "for the ingress").behind(filters, Protocol::Tcp, port);
    ports.into_iter().filter(|port| *port > 0).map(finding).collect()
}

fn port(port: u16, purpose: &str, agent_runs: bool) -> Finding {
    let subject = format!("port {port}");
    match TcpListener::bind(("0.0.0.0", port)) {
        Ok(_) => Finding::new(Verdict::Fine, &subject, format!("free, for {purpose}")),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && agent_runs => {
            Finding::new(Verdict::Fine, &subject, format!("used by the running agent, for {purpose}"))
        }
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Finding::new(
            Verdict::Limited,
            &subject,
            format!("in use, perhaps by a running agent; `ports` in the configuration sets another port for {purpose}"),
        ),
        Err(error) => Finding::new(Verdict::Broken, &subject, format!("cannot be opened: {error}")),
    }
}

/// Checks the UDP port of the tunnels. A running agent knows the cluster's port, and whether packets of other nodes arrive there.
fn cluster_network(data_dir: &Path, filters: &InputFilters) -> Vec<Finding> {
    let status = fs::read_to_string(data_dir.join("client/node-id")).ok().and_then(|node| {
        let address = Address::Unix { path: data_dir.join(ROOT_SOCKET) };
        let client = Client::new(ClientOptions { address, token: None, namespace: None, region: None, tls: None });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(async { tokio::time::timeout(CONNECT_TIMEOUT, client.network_status(node.trim())).await.ok()?.ok() })
    });
    let status = status.filter(|status| status.phase != Phase::Off.name());
    let port = status.as_ref().map_or(DEFAULT_PORT, |status| status.port);
    let node = status.and_then(|status| status.nodes.into_iter().next()).unwrap_or_default();
    let direct = node.peers.iter().filter(|peer| !peer.endpoint.is_empty()).count();
    let (verdict, text) = match UdpSocket::bind(("0.0.0.0", port)) {
        _ if !node.tunnel.is_empty() && direct == 0 && !node.peers.is_empty() => {
            (Verdict::Limited, "used by the cluster network, but no node is reached directly: open it in the firewalls".to_owned())
        }
        _ if !node.tunnel.is_empty() => {
            (Verdict::Fine, format!("used by the cluster network; {direct} of {} nodes are reached directly", node.peers.len()))
        }
        Ok(_) => (Verdict::Fine, "free, for the cluster network".to_owned()),
        Err(error) => (Verdict::Limited, format!("{error}; `pannier network enable -port` sets another one for the cluster network")),
    };
    let mut findings = vec![Finding::new(verdict, &format!("UDP port {port}"), text).behind(filters, Protocol::Udp, port)];
    findings.extend(node.problems.into_iter().map(|problem| Finding::new(Verdict::Limited, "cluster network", problem)));
    findings
}

/// Checks which task drivers work on this machine.
fn task_drivers() -> Vec<Finding> {
    let raw_exec = RawExecOptions { enabled: true, ..Default::default() };
    let registry = drivers::builtin(&DriversConfig { raw_exec, ..DriversConfig::default() });
    let findings = registry.iter().filter(|driver| !matches!(driver.name(), "podman" | "vm")).map(|driver| {
        let info = driver.fingerprint();
        let subject = format!("driver {}", driver.name());
        if !info.healthy {
            return Finding::new(Verdict::Limited, &subject, info.description.to_string());
        }
        let accelerated = info.attributes.iter().find(|(name, _)| name.ends_with(".kvm")).map(|(_, value)| value.to_string());
        match accelerated.as_deref() {
            Some("absent") => {
                Finding::new(Verdict::Limited, &subject, "works, but virtual machines are slow: there is no /dev/kvm that can be used")
            }
            Some("slow") => {
                Finding::new(Verdict::Limited, &subject, "works, but virtual machines are slow: this machine is virtual itself")
            }
            _ => Finding::new(Verdict::Fine, &subject, "works"),
        }
    });
    findings.collect()
}

/// The configuration of an installed agent, if there is one. Without root, its files cannot be read.
fn installed_config() -> Option<Result<AgentConfig, AgentError>> {
    fs::read_dir(CONFIG_DIR).ok()?;
    Some(config_file::load(&AgentArgs { config: vec![CONFIG_DIR.into()], ..AgentArgs::default() }))
}

/// Checks the configuration and the servers of an installed agent.
fn installed_agent(config: &Result<AgentConfig, AgentError>) -> Vec<Finding> {
    let Ok(config) = config else {
        let text = format!("the agent refuses it: `pannier config validate {CONFIG_DIR}` says why");
        return vec![Finding::new(Verdict::Broken, "configuration", text)];
    };
    let servers = with_ports(&config.cluster.join);
    servers.iter().map(|address| server(address)).collect()
}

/// Tells what keeps this machine's node from its servers, if anything does.
fn contact(data_dir: &Path) -> Option<Finding> {
    if data_dir.join(REVOKED_FILE).exists() {
        return Some(Finding::new(Verdict::Broken, "servers", AgentError::Revoked.to_string()));
    }
    let Outage { since, cause } = Outage::load(&data_dir.join("client"))?;
    let advice = match UnixStream::connect(data_dir.join(ROOT_SOCKET)) {
        Ok(_) => "The agent keeps trying; `sudo pannier job status` shows the tasks of this machine",
        Err(_) => "The agent does not run: start it",
    };
    Some(Finding::new(Verdict::Limited, "servers", format!("no contact since {since}: {cause}. {advice}")))
}

fn server(address: &str) -> Finding {
    let connect = || {
        let resolved = address.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
        TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT)
    };
    match connect() {
        Ok(_) => Finding::new(Verdict::Fine, "server", format!("{address} can be reached")),
        Err(error) => Finding::new(
            Verdict::Limited,
            "server",
            format!("{address} cannot be reached ({error}): check the address, whether an agent runs there, and firewalls in between"),
        ),
    }
}

/// `None` if the agent has not joined a cluster.
fn own_certificate(data_dir: &Path) -> Option<PeerCertificate> {
    let load = |role: &str| Credentials::load(&data_dir.join(role).join("tls")).ok().flatten();
    PeerCertificate::parse(&load("server").or_else(|| load("client"))?.certificate).ok()
}

fn certificate(data_dir: &Path) -> Option<Finding> {
    let until = own_certificate(data_dir)?.not_after;
    Some(if until > Timestamp::now() {
        Finding::new(Verdict::Fine, "certificate", format!("valid until {until}; the agent renews it in time"))
    } else {
        let text = format!(
            "expired at {until}: check the clock; if it is right and the agent does not get a new certificate from a server, run `pannier install \
             -token TOKEN` with a new join token"
        );
        Finding::new(Verdict::Limited, "certificate", text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn af_alg_is_a_warning_only_where_nothing_refuses_it() {
        assert_eq!(af_alg(CryptoSockets::Blocked, false).verdict, Verdict::Fine);
        assert_eq!(af_alg(CryptoSockets::Module, true).verdict, Verdict::Fine);
        assert_eq!(af_alg(CryptoSockets::Module, false).verdict, Verdict::Limited);
        assert!(af_alg(CryptoSockets::Module, false).text.contains("/etc/modprobe.d"));
        assert!(af_alg(CryptoSockets::BuiltIn, false).text.contains("initcall_blacklist"));
    }

    #[test]
    fn a_file_is_no_data_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(disk(&file.path().join("data")).verdict, Verdict::Broken);
    }

    #[test]
    fn a_server_that_does_not_answer_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!(server(&address).verdict, Verdict::Fine);
        drop(listener);
        assert!(server(&address).text.contains(&format!("{address} cannot be reached")));
    }
}
