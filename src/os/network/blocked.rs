//! The addresses that a network with `public_only` does not reach: those that are not public, and those of the cluster.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;

use crate::error::{Attempt as _, NetworkError};
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::interfaces;

/// The file in the state directory. An agent that starts without the servers takes the addresses from it.
const FILE: &str = "cluster-addresses.json";

/// Private, shared and link-local addresses. The last range has multicast and broadcast, which would reach the node.
const NOT_PUBLIC: [Ipv4Net; 6] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

const EVERYTHING: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0);

#[derive(Debug)]
pub struct BlockedAddresses {
    file: PathBuf,
    /// `None`: the servers have never sent them.
    of_cluster: Option<BTreeSet<Ipv4Addr>>,
}

impl BlockedAddresses {
    pub fn load(state_dir: &Path) -> Self {
        let file = state_dir.join(FILE);
        let of_cluster = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        Self { file, of_cluster }
    }

    /// Replaces the addresses of the cluster. They apply even if they cannot be stored.
    pub fn set(&mut self, addresses: BTreeSet<Ipv4Addr>) -> Result<(), NetworkError> {
        if self.of_cluster.as_ref() == Some(&addresses) {
            return Ok(());
        }
        self.of_cluster = Some(addresses);
        self.save().attempt(|| format!("write {}", self.file.display()))
    }

    fn save(&self) -> std::io::Result<()> {
        atomic_file::write(&self.file, &serde_json::to_vec(&self.of_cluster)?, Mode::Default, Durability::Synced)
    }

    /// The ranges to block, with the `subnets` of allocations and the current addresses of this machine. Everything is blocked while the
    /// addresses are not known.
    pub fn ranges(&self, subnets: impl Iterator<Item = Ipv4Net>) -> Vec<Ipv4Net> {
        let Some(of_cluster) = &self.of_cluster else { return vec![EVERYTHING] };
        let own = match interfaces::list() {
            Ok(own) => own,
            Err(error) => {
                tracing::warn!(%error, "cannot list the addresses of this machine; networks with `public_only` reach only their members");
                return vec![EVERYTHING];
            }
        };
        let mut ranges: BTreeSet<Ipv4Net> = of_cluster.iter().copied().map(Ipv4Net::from).chain(subnets).collect();
        for interface in own {
            if let IpAddr::V4(address) = interface.ip() {
                ranges.insert(address.into());
            }
        }
        ranges.retain(|range| !NOT_PUBLIC.iter().any(|wider| wider.contains(range)));
        NOT_PUBLIC.into_iter().chain(ranges).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_blocked_until_the_addresses_of_the_cluster_are_known() {
        let directory = tempfile::tempdir().unwrap();
        let node = Ipv4Addr::new(203, 0, 113, 1);
        let stranger = Ipv4Addr::new(203, 0, 113, 2);
        let load = || BlockedAddresses::load(directory.path());
        let is_blocked = |address: Ipv4Addr| load().ranges(std::iter::empty()).iter().any(|range| range.contains(&address));
        assert!(is_blocked(stranger));
        load().set(BTreeSet::from([node])).unwrap();
        assert!(is_blocked(node));
        assert!(!is_blocked(stranger));
    }
}
