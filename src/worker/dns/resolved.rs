//! Avoids a loop with systemd-resolved.
//!
//! resolved sends every name to a server in its setting `DNS`, not only those of `Domains`. Such a server must not forward to resolved's
//! stub. It asks the servers that resolved knows from the machine's networks.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use crate::name_servers::NameServers;

const STUBS: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53)), IpAddr::V4(Ipv4Addr::new(127, 0, 0, 54))];

const CONFIG_DIRS: [&str; 3] = ["/etc/systemd", "/run/systemd", "/usr/lib/systemd"];

const UPLINK_FILE: &str = "/run/systemd/resolve/resolv.conf";

/// Replaces the stub among `servers` if resolved sends queries to `own`. The files are read each time, because `install -resolver` does not
/// restart the agent.
pub(crate) fn bypass_stub(servers: &mut Vec<SocketAddr>, own: SocketAddr) {
    let is_stub = |server: &SocketAddr| STUBS.contains(&server.ip());
    if servers.iter().any(is_stub) && is_configured_server(own) {
        servers.extend(NameServers::File { path: UPLINK_FILE.into(), own: Some(own) }.addresses());
        servers.retain(|server| !is_stub(server));
    }
}

fn is_configured_server(own: SocketAddr) -> bool {
    let mut files = CONFIG_DIRS.map(Path::new).into_iter().flat_map(|directory| {
        let drop_ins = fs::read_dir(directory.join("resolved.conf.d")).into_iter().flatten().flatten();
        drop_ins.map(|entry| entry.path()).chain([directory.join("resolved.conf")])
    });
    files.any(|file| fs::read_to_string(file).is_ok_and(|text| lists(&text, own)))
}

fn lists(configuration: &str, own: SocketAddr) -> bool {
    let settings = configuration.lines().filter_map(|line| line.split_once('=')).filter(|(key, _)| key.trim() == "DNS");
    // An address may be followed by an interface and by a name for TLS.
    let mut addresses = settings.flat_map(|(_, value)| value.split_whitespace()).filter_map(|word| word.split(['%', '#']).next());
    addresses.any(|address| address.parse() == Ok(own) || (own.port() == 53 && address.parse() == Ok(own.ip())))
}
