//! Writes `resolv.conf` and `hosts` for the tasks of an allocation.

use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::error::{Attempt as _, NetworkError};
use crate::request::AllocNetwork;

/// The address of Docker's name server, which images have in their configuration. It is the only one on a kernel that cannot redirect.
pub const LOOPBACK_NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

const HOST_FILE: &str = "/etc/resolv.conf";

/// This file of systemd-resolved has the real name servers. `/etc/resolv.conf` has only systemd-resolved itself, at 127.0.0.53.
const SYSTEMD_FILE: &str = "/run/systemd/resolve/resolv.conf";

/// The settings of a group's `dns` block. For an empty list, the node's settings apply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dns {
    pub servers: Vec<IpAddr>,
    pub searches: Vec<String>,
    pub options: Vec<String>,
    /// The domain of the cluster's services. It comes before the node's search domains, but not before the group's own.
    pub service_domain: Option<String>,
}

/// Writes the `resolv.conf` of an allocation. Like Docker, this leaves out the node's name servers that the network cannot reach.
pub fn write_resolv_conf(path: &Path, network: &AllocNetwork, dns: &Dns) -> Result<(), NetworkError> {
    check_words(dns.searches.iter().chain(&dns.options))?;
    let has_ipv6 = network.interface.as_ref().is_some_and(|interface| interface.address_v6.is_some());
    let resolver = Resolver::of_node(Path::new(HOST_FILE), Path::new(SYSTEMD_FILE), has_ipv6).with(dns);
    if resolver.servers.is_empty() && network.interface.is_some() {
        tracing::warn!("the node has no name server that the allocation's network can reach; set servers in the group's dns block");
    }
    write(path, &resolver.to_string())
}

/// Writes the `resolv.conf` of a task on the node's network, which reaches all of the node's name servers.
pub fn write_host_resolv_conf(path: &Path, dns: &Dns) -> Result<(), NetworkError> {
    check_words(dns.searches.iter().chain(&dns.options))?;
    write(path, &Resolver::read(Path::new(HOST_FILE)).with(dns).to_string())
}

/// Running tasks have the file mounted, so it is changed in place, and only if it has to be. Every user may read it, whatever the umask.
fn write(path: &Path, text: &str) -> Result<(), NetworkError> {
    let context = || format!("write {}", path.display());
    if !fs::read(path).is_ok_and(|present| present == text.as_bytes()) {
        fs::write(path, text).attempt(context)?;
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).attempt(context)
}

/// Writes the `hosts` file of an allocation: the loopback interface, its own name, and the names in `extra`.
pub fn write_hosts(path: &Path, network: &AllocNetwork, hostname: Option<&str>, extra: &[(String, IpAddr)]) -> Result<(), NetworkError> {
    check_words(hostname.into_iter().chain(extra.iter().map(|(name, _)| name.as_str())))?;
    write(path, &hosts(network, hostname, extra))
}

fn hosts(network: &AllocNetwork, hostname: Option<&str>, extra: &[(String, IpAddr)]) -> String {
    let mut text = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n".to_owned();
    let own: Vec<IpAddr> = match &network.interface {
        Some(interface) => {
            let second = interface.address_v6.map(IpAddr::from).filter(|address| *address != interface.address);
            [interface.address].into_iter().chain(second).collect()
        }
        None => vec![Ipv4Addr::LOCALHOST.into()],
    };
    let own = hostname.into_iter().flat_map(|name| own.iter().map(move |address| (name, *address)));
    for (name, address) in own.chain(extra.iter().map(|(name, address)| (name.as_str(), *address))) {
        let _ = writeln!(text, "{address} {name}");
    }
    text
}

/// The contents of a `resolv.conf`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Resolver {
    pub servers: Vec<IpAddr>,
    pub searches: Vec<String>,
    options: Vec<String>,
}

impl Resolver {
    /// Empty without the file.
    pub fn read(path: &Path) -> Self {
        Self::parse(&String::from_utf8_lossy(&fs::read(path).unwrap_or_default()))
    }

    /// The settings in `host`. If that has no reachable server, the servers are those in `systemd`.
    fn of_node(host: &Path, systemd: &Path, has_ipv6: bool) -> Self {
        let read = |path| {
            let mut resolver = Self::read(path);
            resolver.servers.retain(|server| !server.is_loopback() && !server.is_unspecified() && (has_ipv6 || server.is_ipv4()));
            resolver
        };
        let node = read(host);
        if node.servers.is_empty() { Self { servers: read(systemd).servers, ..node } } else { node }
    }

    /// Parses the text. Servers with an interface name (`fe80::1%eth0`) are left out.
    fn parse(text: &str) -> Self {
        let mut resolver = Self::default();
        for line in text.lines() {
            let mut words = line.split(['#', ';']).next().unwrap_or_default().split_ascii_whitespace();
            let keyword = words.next().unwrap_or_default();
            let values = words.map(str::to_owned);
            match keyword {
                "nameserver" => {
                    resolver.servers.extend(values.take(1).filter_map(|server| Some(server.parse::<IpAddr>().ok()?.to_canonical())));
                }
                // The last line takes precedence.
                "search" => resolver.searches = values.collect(),
                "domain" => resolver.searches = values.take(1).collect(),
                "options" => resolver.options.extend(values),
                _ => {}
            }
        }
        resolver
    }

    fn with(mut self, dns: &Dns) -> Self {
        fn or<T: Clone>(set: &[T], node: Vec<T>) -> Vec<T> {
            if set.is_empty() { node } else { set.to_vec() }
        }
        if let Some(domain) = &dns.service_domain {
            self.searches.insert(0, domain.clone());
        }
        Self {
            servers: or(&dns.servers, self.servers),
            // `search .` means no domains. musl before 1.2.4 resolves no short names with it.
            searches: or(&dns.searches, self.searches).into_iter().filter(|domain| domain != ".").collect(),
            options: or(&dns.options, self.options),
        }
    }
}

impl std::fmt::Display for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for server in &self.servers {
            writeln!(f, "nameserver {server}")?;
        }
        for (keyword, values) in [("search", &self.searches), ("options", &self.options)] {
            if !values.is_empty() {
                writeln!(f, "{keyword} {}", values.join(" "))?;
            }
        }
        Ok(())
    }
}

/// A name with a line break could add lines to the file.
fn check_words<'a, T: AsRef<str> + ?Sized + 'a>(words: impl Iterator<Item = &'a T>) -> Result<(), NetworkError> {
    let mut words = words.map(AsRef::as_ref);
    match words.find(|word| word.is_empty() || word.contains(|c: char| c.is_whitespace() || c.is_control() || c == '#')) {
        Some(word) => Err(NetworkError::Name(word.to_owned())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Interface;

    #[test]
    fn the_node_fills_in_what_the_group_leaves_out() {
        let node = "# by hand\nnameserver 127.0.0.53\nnameserver 192.0.2.53\nnameserver fe80::1%eth0\ndomain old\nsearch a.example b.example\noptions edns0\n";
        let resolver = |dns: &Dns| Resolver::parse(node).with(dns).to_string();
        assert_eq!(resolver(&Dns::default()), "nameserver 127.0.0.53\nnameserver 192.0.2.53\nsearch a.example b.example\noptions edns0\n");
        let dns = Dns { servers: vec!["198.51.100.53".parse().unwrap()], options: vec!["ndots:2".into()], ..Dns::default() };
        assert_eq!(resolver(&dns), "nameserver 198.51.100.53\nsearch a.example b.example\noptions ndots:2\n");
        let dns = Dns { service_domain: Some("shop.virtual.pannier".into()), ..dns };
        assert!(resolver(&dns).contains("search shop.virtual.pannier a.example b.example\n"));
        assert!(resolver(&Dns { searches: vec!["own".into()], ..dns }).contains("search own\n"));
    }

    #[test]
    fn only_reachable_servers_are_passed_on() {
        let directory = tempfile::tempdir().unwrap();
        let (host, systemd) = (directory.path().join("host"), directory.path().join("systemd"));
        let of = |text: &[u8], has_ipv6| {
            fs::write(&host, text).unwrap();
            Resolver::of_node(&host, &systemd, has_ipv6).with(&Dns::default()).to_string()
        };
        assert_eq!(of(b"nameserver 127.0.0.1\nsearch lan # B\xfcro\noptions ndots:2\n", false), "search lan\noptions ndots:2\n");
        assert_eq!(of(b"nameserver fd00::1\r\nnameserver 192.0.2.1\r\nnameserver 0.0.0.0\r\n", false), "nameserver 192.0.2.1\n");
        assert_eq!(of(b"nameserver fd00::1\ndomain a b\n", true), "nameserver fd00::1\nsearch a\n");
        fs::write(&systemd, "nameserver 192.0.2.53\nsearch .\n").unwrap();
        let stub = b"nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n";
        assert_eq!(of(stub, false), "nameserver 192.0.2.53\noptions edns0 trust-ad\n");
    }

    #[test]
    fn an_allocation_knows_its_own_name() {
        let interface = Interface {
            name: "eth0".into(),
            address: "10.0.0.2".parse().unwrap(),
            address_v6: Some("fd00::2".parse().unwrap()),
            gateway: None,
            mac: None,
        };
        let network = AllocNetwork { namespace: "/n".into(), interface: Some(interface), cluster_address: None };
        let text = hosts(&network, Some("web"), &[("db".into(), "10.1.1.1".parse().unwrap())]);
        assert!(text.ends_with("ip6-loopback\n10.0.0.2 web\nfd00::2 web\n10.1.1.1 db\n"), "{text}");
        let alone = AllocNetwork { namespace: "/n".into(), interface: None, cluster_address: None };
        assert!(hosts(&alone, Some("web"), &[]).ends_with("127.0.0.1 web\n"));
    }

    #[test]
    fn a_name_does_not_add_lines() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resolv.conf");
        let network = AllocNetwork { namespace: "/n".into(), interface: None, cluster_address: None };
        let dns = Dns { searches: vec!["a\nnameserver 192.0.2.1".into()], ..Dns::default() };
        assert!(matches!(write_resolv_conf(&path, &network, &dns), Err(NetworkError::Name(_))));
        assert!(!path.exists());
        write_resolv_conf(&path, &network, &Dns { servers: vec!["192.0.2.1".parse().unwrap()], ..Dns::default() }).unwrap();
        assert!(fs::read_to_string(path).unwrap().starts_with("nameserver 192.0.2.1\n"));
    }
}
