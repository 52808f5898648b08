//! Stores the addresses of the cluster's machines, which may connect to ports with `is_for_cluster`. Proxies read the file, and so does
//! an agent that starts without the servers. Without the file, only this machine may connect.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader};
use std::net::{IpAddr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::Ipv6Net;
use nix::fcntl::{OFlag, openat};

use pannier_util::atomic_file::{self, Durability, Mode};

/// Below the state directory.
const DIRECTORY: &str = "port-clients";
const FILE: &str = "addresses.json";

/// The unique local and the link-local addresses. No visitor from outside has one.
pub const PRIVATE_IPV6: [Ipv6Net; 2] = [
    Ipv6Net::new_assert(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7),
    Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10),
];

/// Who may connect to a port of a proxy.
#[derive(Debug, Clone)]
pub enum Admission {
    Everybody,
    /// The cluster's machines and private IPv6 addresses. The allocation sees the node's private address as the client, and may trust it.
    Insiders(Arc<PortClients>),
    Cluster(Arc<PortClients>),
}

impl Admission {
    /// Whether `client` may connect to the address `local` of this machine.
    pub fn admits(&self, client: IpAddr, local: IpAddr) -> bool {
        match self {
            Self::Everybody => true,
            Self::Insiders(cluster) => is_private_ipv6(client) || cluster.admits(client, local),
            Self::Cluster(cluster) => cluster.admits(client, local),
        }
    }
}

pub fn is_private_ipv6(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if PRIVATE_IPV6.iter().any(|network| network.contains(&address)))
}

/// The open directory. A proxy cannot follow its path once it has given up root.
#[derive(Debug)]
pub struct PortClients(File);

impl PortClients {
    pub fn open(state_dir: &Path) -> io::Result<Self> {
        File::open(create_directory(state_dir)?).map(Self)
    }

    fn admits(&self, client: IpAddr, local: IpAddr) -> bool {
        client == local || client.is_loopback() || self.read().is_ok_and(|addresses| addresses.contains(&client))
    }

    fn read(&self) -> io::Result<BTreeSet<IpAddr>> {
        let file = openat(&self.0, FILE, OFlag::O_RDONLY | OFlag::O_CLOEXEC, nix::sys::stat::Mode::empty())?;
        Ok(serde_json::from_reader(BufReader::new(File::from(file)))?)
    }
}

pub fn load(state_dir: &Path) -> BTreeSet<IpAddr> {
    File::open(state_dir.join(DIRECTORY)).and_then(|directory| PortClients(directory).read()).unwrap_or_default()
}

pub fn store(state_dir: &Path, addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    let path = create_directory(state_dir)?.join(FILE);
    atomic_file::write(&path, &serde_json::to_vec(addresses)?, Mode::Default, Durability::Synced)?;
    fs::set_permissions(path, Permissions::from_mode(0o644))
}

fn create_directory(state_dir: &Path) -> io::Result<PathBuf> {
    let path = state_dir.join(DIRECTORY);
    fs::create_dir_all(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    Ok(path)
}
