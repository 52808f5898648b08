//! Closes ports of the node to the machines outside the cluster.
//!
//! The rules have a table of their own, because they need no bridge. They see a packet before its address is translated, so they cover
//! processes in the node's network, published ports and proxies alike.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::Notify;

use crate::cluster::LINK_GROUP;
use crate::config::NetworkConfig;
use crate::error::{Attempt as _, NetworkError};
use crate::firewall::{self, Nft};
use crate::port_clients;
use crate::watch::Watch;

/// This file below the state directory exists while the kernel may have the table. An agent without it never runs `nft` for the filter.
const MARKER: &str = "port-filter";

const CHAIN: &str = "prerouting";

/// The interface of the cluster network. The rules of that network decide about its packets.
const TUNNEL: &str = "pannier-wg";

/// Each call blocks.
#[derive(Debug)]
pub struct PortFilter {
    nft: Nft,
    table: String,
    bridge: String,
    state_dir: PathBuf,
    /// The rules that this process has written last.
    written: Vec<String>,
}

/// Notices when other programs may have removed the filter.
#[derive(Debug)]
pub struct FilterWatch(Watch);

impl PortFilter {
    /// `None` if the program `nft` is missing.
    pub fn new(config: &NetworkConfig) -> Option<Self> {
        Some(Self {
            nft: Nft::new(config.nft.clone()?),
            table: format!("{}-ports", firewall::table_name(&config.bridge)),
            bridge: config.bridge.clone(),
            state_dir: config.state_dir.clone(),
            written: Vec::new(),
        })
    }

    /// Whether this agent or an earlier one has closed ports.
    pub fn is_in_use(&self) -> bool {
        !self.written.is_empty() || self.marker().exists()
    }

    /// Closes exactly these ports to all machines but `clients`, and restores lost rules. Without `clients`, those of the last
    /// [`crate::NetworkManager::set_port_clients`] apply.
    pub fn close(&mut self, ports: &BTreeSet<u16>, clients: Option<BTreeSet<IpAddr>>) -> Result<(), NetworkError> {
        if ports.is_empty() {
            return self.remove();
        }
        let rules = self.rules(ports, &clients.unwrap_or_else(|| port_clients::load(&self.state_dir)));
        if rules == self.written && firewall::has_chain_with_rules(&self.nft, &self.table, CHAIN)? {
            return Ok(());
        }
        let marked = fs::create_dir_all(&self.state_dir).and_then(|()| fs::write(self.marker(), ""));
        let table = &self.table;
        // The priority lies between connection tracking and the translation of addresses.
        let mut script = format!("table inet {table} {{\n chain {CHAIN} {{ type filter hook prerouting priority -150; }}\n}}\n");
        let _ = writeln!(script, "flush chain inet {table} {CHAIN}");
        for rule in &rules {
            let _ = writeln!(script, "add rule inet {table} {CHAIN} {rule}");
        }
        self.nft.start(&script)?.finish()?;
        self.written = rules;
        // A full disk must neither leave the ports open nor keep a task from starting.
        if let Err(error) = marked {
            tracing::warn!(%error, "the next agent may not remove the filter of the protected ports");
        }
        Ok(())
    }

    /// Opens all ports again.
    pub fn remove(&mut self) -> Result<(), NetworkError> {
        if self.is_in_use() {
            let table = &self.table;
            self.nft.start(&format!("table inet {table} {{ }}\ndelete table inet {table}\n"))?.finish()?;
            self.written.clear();
        }
        if self.marker().exists() {
            fs::remove_file(self.marker()).attempt(|| format!("remove {}", self.marker().display()))?;
        }
        Ok(())
    }

    fn rules(&self, ports: &BTreeSet<u16>, clients: &BTreeSet<IpAddr>) -> Vec<String> {
        let mut rules = vec!["ct direction reply return".to_owned(), format!("iifgroup {LINK_GROUP} return")];
        // The bridges of CNI plugins have allocations, too. In WSL, `loopback0` carries the connections of Windows itself.
        rules.extend(["lo", "loopback0", &self.bridge, TUNNEL, "cni*"].map(|name| format!("iifname \"{name}\" return")));
        let (ipv4, ipv6): (Vec<&IpAddr>, Vec<&IpAddr>) =
            clients.iter().filter(|address| !address.is_loopback()).partition(|ip| ip.is_ipv4());
        for (family, addresses) in [("ip", ipv4), ("ip6", ipv6)] {
            if !addresses.is_empty() {
                rules.push(format!("{family} saddr {{ {} }} return", listed(addresses)));
            }
        }
        rules.extend(["tcp", "udp"].map(|protocol| format!("{protocol} dport {{ {} }} fib daddr type local counter drop", listed(ports))));
        rules
    }

    fn marker(&self) -> PathBuf {
        self.state_dir.join(MARKER)
    }
}

impl FilterWatch {
    /// Changes from now on are noticed.
    pub fn start() -> Self {
        Self(Watch::without_elements())
    }

    /// Returns after a change of the machine's rules, or when a failed attempt is to be repeated.
    pub async fn next(&mut self, has_failed: bool) {
        self.0.next(Duration::ZERO, has_failed, &Notify::new()).await;
    }
}

fn listed(values: impl IntoIterator<Item = impl ToString>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
}
