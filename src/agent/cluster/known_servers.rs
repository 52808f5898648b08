//! The addresses at which a member looks for servers.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use tracing::warn;

use crate::configuration::config::DEFAULT_RPC_PORT;
use pannier_util::atomic_file::{self, Durability, Mode};

/// The servers that a member has last known, or has joined, below its data directory.
pub const SERVERS_FILE: &str = "client/servers";

/// The servers known at the last run, one per line.
pub fn remembered(path: &Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).filter(|line| !line.is_empty()).collect()
}

/// The list must survive a power cut: a node that joined with `-join` may have no server in its configuration.
pub fn remember(path: &Path, servers: &[String]) {
    // An error is not fatal, because only the next start needs the list. The previous one stays.
    if remembered(path) != servers
        && let Err(error) = atomic_file::write(path, servers.join("\n").as_bytes(), Mode::Default, Durability::Synced)
    {
        warn!(path = %path.display(), %error, "the list of servers could not be stored");
    }
}

/// Adds the default port to addresses without one.
pub fn with_ports(servers: &[String]) -> Vec<String> {
    let with_port = |server: &String| match server.parse::<IpAddr>() {
        // Nomad's configurations contain the port of its gossip protocol.
        Err(_) if server.ends_with(":4648") => server.replace(":4648", &format!(":{DEFAULT_RPC_PORT}")),
        Ok(ip) => SocketAddr::new(ip, DEFAULT_RPC_PORT).to_string(),
        Err(_) if server.contains(':') => server.clone(),
        Err(_) => format!("{server}:{DEFAULT_RPC_PORT}"),
    };
    servers.iter().map(with_port).collect()
}
