//! The name servers for names outside of the cluster. `resolv.conf` is read as glibc reads it, see resolv.conf(5).

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::time::Duration;

const PORT: u16 = 53;

/// glibc and musl ignore further servers.
const MAX_SERVERS: usize = 3;

/// glibc's limit of `options timeout:N`.
const MAX_TIMEOUT_SECONDS: u64 = 30;

/// Where queries for other domains go.
#[derive(Clone, Debug)]
pub enum NameServers {
    /// To these servers. If there are none, such queries are refused.
    Fixed(Vec<SocketAddr>),
    /// To the servers that a `resolv.conf` has at the time of the query. `own` is left out, so that a query never comes back.
    File { path: PathBuf, own: Option<SocketAddr> },
}

/// The servers at one moment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Current {
    pub(crate) servers: Vec<SocketAddr>,
    /// `options timeout:N`.
    pub(crate) timeout: Option<Duration>,
}

impl NameServers {
    /// The servers at this moment.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.current().servers
    }

    /// Reads the file each time. DHCP clients and VPNs replace it or the link to it, and reading costs less than the query that follows.
    pub(crate) fn current(&self) -> Current {
        match self {
            Self::Fixed(servers) => Current { servers: servers.clone(), timeout: None },
            Self::File { path, own } => {
                let mut current = parse(&String::from_utf8_lossy(&fs::read(path).unwrap_or_default()));
                current.servers.retain(|server| Some(*server) != *own);
                current
            }
        }
    }
}

fn parse(text: &str) -> Current {
    let mut current = Current { servers: Vec::new(), timeout: None };
    for line in text.lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_ascii_whitespace();
        match words.next() {
            Some("nameserver") => current.servers.extend(words.next().and_then(server)),
            Some("options") => {
                let seconds = words.filter_map(|option| option.strip_prefix("timeout:")?.parse::<u64>().ok()).next_back();
                current.timeout = seconds.map(|seconds| Duration::from_secs(seconds.min(MAX_TIMEOUT_SECONDS))).or(current.timeout);
            }
            _ => {}
        }
    }
    current.servers.truncate(MAX_SERVERS);
    if current.servers.is_empty() {
        current.servers.push((Ipv4Addr::LOCALHOST, PORT).into());
    }
    current
}

/// Parses an address. An IPv6 address may have the name or number of an interface: `fe80::1%eth0`.
fn server(word: &str) -> Option<SocketAddr> {
    let Some((address, interface)) = word.split_once('%') else {
        // The kernel takes 0.0.0.0 for this machine.
        let address = word.parse::<IpAddr>().ok()?.to_canonical();
        return Some(SocketAddr::new(if address == Ipv4Addr::UNSPECIFIED { Ipv4Addr::LOCALHOST.into() } else { address }, PORT));
    };
    let scope = nix::net::if_::if_nametoindex(interface).ok().or_else(|| interface.parse().ok())?;
    Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, scope).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(current: &Current) -> Vec<String> {
        current.servers.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_file_is_read_as_glibc_reads_it() {
        let cases: [(&str, &[&str]); 6] = [
            ("search example.com\nnameserver 10.0.0.2\nnameserver\tfd00::1 \nnameserver nonsense\n", &["10.0.0.2:53", "[fd00::1]:53"]),
            (
                "#nameserver 10.0.0.1\n; nameserver 10.0.0.2\r\nnameserver 10.0.0.3# office\r\nnameserver 10.0.0.4\r\n",
                &["10.0.0.3:53", "10.0.0.4:53"],
            ),
            ("nameserver fe80::1%lo\nnameserver fe80::2%7\nnameserver fe80::3%no-such-link", &["[fe80::1%1]:53", "[fe80::2%7]:53"]),
            (
                "nameserver 10.0.0.1\nnameserver 10.0.0.2\nnameserver 10.0.0.3\nnameserver 10.0.0.4",
                &["10.0.0.1:53", "10.0.0.2:53", "10.0.0.3:53"],
            ),
            ("search example.com\n", &["127.0.0.1:53"]),
            ("nameserver 0.0.0.0\n", &["127.0.0.1:53"]),
        ];
        for (text, expected) in cases {
            assert_eq!(texts(&parse(text)), expected, "{text}");
        }
        assert_eq!(parse("options timeout:9 ndots:2\noptions edns0").timeout, Some(Duration::from_secs(9)));
        assert_eq!(parse("options timeout:900").timeout, Some(Duration::from_secs(30)));
    }

    #[test]
    fn a_file_may_be_missing_appear_and_change_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let (path, target) = (dir.path().join("resolv.conf"), dir.path().join("stub-resolv.conf"));
        std::os::unix::fs::symlink("stub-resolv.conf", &path).unwrap();
        let servers = NameServers::File { path, own: Some("127.0.0.2:53".parse().unwrap()) };
        assert_eq!(texts(&servers.current()), ["127.0.0.1:53"]);
        fs::write(&target, b"# B\xfcro\nnameserver 127.0.0.53\n").unwrap();
        assert_eq!(texts(&servers.current()), ["127.0.0.53:53"]);
        fs::write(&target, "nameserver 127.0.0.2\nnameserver 10.0.0.1\n").unwrap();
        assert_eq!(texts(&servers.current()), ["10.0.0.1:53"]);
    }
}
