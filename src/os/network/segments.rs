//! Named networks within the node's one network. An allocation that is a member of any is reached only by the other members, and only they
//! know its aliases. Rules in its own namespace enforce that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::attach::INTERFACE;
use crate::error::{Attempt as _, NetworkError};
use crate::namespace::{self, namespace_path};
use crate::netlink::{Netlink, OpenPort, Peer, PeerFilter, replace_peer_filter};

/// The index of the loopback interface in every namespace.
const LOOPBACK: u32 = 1;

/// The membership of a group in a named network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Segment {
    /// Unique in the cluster.
    pub name: String,
    /// The address under which the other members know the group.
    pub address: Option<Ipv4Addr>,
    /// It gives no access to the outside.
    pub is_internal: bool,
    /// It gives no access to the addresses in [`crate::blocked`].
    #[serde(default)]
    pub is_public_only: bool,
}

/// The named networks of a job, as one of its instances knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Separation {
    /// By group.
    pub segments: BTreeMap<String, Vec<Segment>>,
    /// Of the instance itself.
    pub open_ports: Vec<OpenPort>,
}

/// An address that an instance has, or that is kept for it.
pub struct Endpoint<'a> {
    pub job: &'a str,
    pub address: Ipv4Addr,
    pub segments: &'a [Segment],
}

impl Endpoint<'_> {
    /// `None` if this one, which has named networks, and `other` do not reach each other. An instance from before its job had named
    /// networks stays a peer within that job.
    fn peer(&self, other: &Self) -> Option<Peer> {
        let pairs = self.segments.iter().flat_map(|own| other.segments.iter().map(move |theirs| (own, theirs)));
        let common: Vec<_> = pairs.filter(|(own, theirs)| own.name == theirs.name).collect();
        (!common.is_empty() || (other.segments.is_empty() && other.job == self.job)).then(|| Peer {
            address: other.address,
            fixed: common.iter().find_map(|(_, theirs)| theirs.address),
            own_fixed: common.iter().find_map(|(own, _)| own.address),
        })
    }

    /// They are the same for all endpoints with this job and these named networks.
    pub fn peers(&self, all: &[Self]) -> Vec<Peer> {
        all.iter().filter_map(|other| self.peer(other)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub fn filter(&self, peers: Arc<[Peer]>, open_ports: &[OpenPort]) -> PeerFilter {
        PeerFilter {
            address: self.address,
            peers,
            open_ports: open_ports.to_vec(),
            is_internal: self.segments.iter().all(|segment| segment.is_internal),
            is_public_only: self.segments.iter().any(|segment| segment.is_public_only),
        }
    }
}

/// The rules that this process has written.
#[derive(Debug, Default)]
pub struct Filters {
    /// By network.
    written: BTreeMap<String, PeerFilter>,
    blocked: Vec<Ipv4Net>,
}

impl Filters {
    /// Sets what networks with `public_only` do not reach. [`Self::apply`] has to follow.
    pub fn block(&mut self, ranges: Vec<Ipv4Net>) {
        if self.blocked != ranges {
            self.blocked = ranges;
            self.written.retain(|_, filter| !filter.is_public_only);
        }
    }

    /// Writes the rules that have changed into the namespaces that exist. Returns the failures by network. `node`: see
    /// [`replace_peer_filter`].
    pub fn apply(&mut self, wanted: BTreeMap<String, PeerFilter>, state_dir: &Path, node: &[Ipv4Addr]) -> Vec<(String, NetworkError)> {
        self.written.retain(|network, filter| wanted.get(network) == Some(filter));
        let mut failures = Vec::new();
        for (network, filter) in wanted {
            let path = namespace_path(state_dir, &network);
            if self.written.contains_key(&network) || !namespace::exists(&path) {
                continue;
            }
            let context = || {
                format!(
                    "separate the network of {} from others with nftables (`separate_networks: false` in `x-pannier` turns that off)",
                    filter.address
                )
            };
            match namespace::inside(&path, || write(&filter, node, &self.blocked).attempt(context)) {
                Ok(()) => drop(self.written.insert(network, filter)),
                Err(error) => failures.push((network, error)),
            }
        }
        failures
    }

    /// Its namespace may be a new one.
    pub fn forget(&mut self, network: &str) {
        self.written.remove(network);
    }
}

fn write(filter: &PeerFilter, node: &[Ipv4Addr], blocked: &[Ipv4Net]) -> std::io::Result<()> {
    // On loopback, a fixed address can be bound, but is never chosen as the source of a connection to another allocation.
    for fixed in filter.peers.iter().filter_map(|peer| peer.own_fixed).collect::<BTreeSet<_>>() {
        Netlink::open()?.add_address(LOOPBACK, Ipv4Net::from(fixed).into())?;
    }
    replace_peer_filter(INTERFACE, filter, node, blocked)
}
