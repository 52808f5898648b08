//! Named networks within the node's one network. An allocation that is a member of any is reached only by the other members, and only they
//! know its aliases. Rules in its own namespace enforce that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use crate::attach::INTERFACE;
use crate::error::{Attempt as _, NetworkError};
use crate::mac::Mac;
use crate::namespace::{self, namespace_path};
use crate::netlink::{Netlink, OpenPort, Peer, PeerFilter, SubnetRules, replace_peer_filter, replace_subnet_rules};
use crate::subnets::{self, Subnet, SubnetAddress};
use crate::sysctl;
use crate::visible_names::InstanceNames;

/// The index of the loopback interface in every namespace.
const LOOPBACK: u32 = 1;

/// The membership of a group in a named network.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Segment {
    /// Unique in the cluster.
    pub name: String,
    /// The address under which the other members know the group.
    pub address: Option<Ipv4Addr>,
    /// It gives no access to the outside.
    pub is_internal: bool,
    /// It gives no access to the addresses in [`crate::blocked`].
    pub is_public_only: bool,
    /// The group resolves `NAME.NETWORK`, and takes the subnet from other members if it names none.
    pub is_like_docker: bool,
    /// Aliases of the group, in lower case, that are unknown in its networks that do not list them.
    pub aliases: Vec<String>,
    pub subnet: Option<Subnet>,
    /// The node has a route to the group's address in the subnet.
    pub has_node_route: bool,
    /// The group may write its own routes and filters.
    pub administers_network: bool,
    pub subnet_v6: Option<Ipv6Net>,
    pub address_v6: Option<Ipv6Addr>,
    pub mac: Option<[u8; 6]>,
}

/// The named networks of a job, as one of its instances knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Separation {
    /// By group.
    pub segments: BTreeMap<String, Vec<Segment>>,
    /// Of the instance itself.
    pub open_ports: Vec<OpenPort>,
    pub names: InstanceNames,
}

/// An address that an instance has, or that is kept for it.
pub struct Endpoint<'a> {
    pub job: &'a str,
    pub address: Ipv4Addr,
    pub segments: &'a [Segment],
    pub subnets: &'a [SubnetAddress],
}

impl Endpoint<'_> {
    pub fn mac(&self) -> Mac {
        self.segments.iter().find_map(|segment| segment.mac).map_or(Mac::for_address(self.address), Mac)
    }

    /// Its address in the subnet of one of its networks.
    pub fn assigned_in(&self, segment: &Segment) -> Option<Ipv4Addr> {
        self.subnets.iter().find(|assigned| assigned.segment == segment.name).map(|assigned| assigned.address)
    }

    /// Its IPv6 address in one of its networks. Unless that is fixed, it ends with the IPv4 address.
    pub fn ipv6_in(&self, segment: &Segment) -> Option<Ipv6Net> {
        let subnet = segment.subnet_v6?;
        let host = segment.address_v6.map_or(u128::from(self.address.to_bits()), Ipv6Addr::to_bits);
        let bits = subnet.network().to_bits() | (host & subnet.hostmask().to_bits());
        Ipv6Net::new(Ipv6Addr::from_bits(bits), subnet.prefix_len()).ok()
    }

    /// The IPv6 addresses at which it reaches `other`. Both must be on the `bridge`.
    pub fn ipv6_of(&self, other: &Endpoint<'_>, bridge: Option<Ipv4Net>) -> Vec<Ipv6Addr> {
        if !bridge.is_some_and(|bridge| bridge.contains(&self.address) && bridge.contains(&other.address)) {
            return Vec::new();
        }
        let is_common = |theirs: &&Segment| self.segments.iter().any(|own| own.name == theirs.name && own.subnet_v6 == theirs.subnet_v6);
        other.segments.iter().filter(is_common).filter_map(|theirs| other.ipv6_in(theirs)).map(|address| address.addr()).collect()
    }

    /// `None` if this one, which has named networks, and `other` do not reach each other. An instance from before its job had named
    /// networks stays a peer within that job.
    fn peer(&self, other: &Self) -> Option<Peer> {
        let pairs = self.segments.iter().flat_map(|own| other.segments.iter().map(move |theirs| (own, theirs)));
        let common: Vec<_> = pairs.filter(|(own, theirs)| own.name == theirs.name).collect();
        (!common.is_empty() || (other.segments.is_empty() && other.job == self.job)).then(|| Peer {
            address: other.address,
            fixed: common.iter().find_map(|(_, theirs)| theirs.address.or_else(|| other.assigned_in(theirs))),
            own_fixed: common.iter().find_map(|(own, _)| own.address.or_else(|| self.assigned_in(own))),
        })
    }

    /// Whether the rules of its networks let it connect to `other`. Without named networks, it only knows the names of its own job.
    pub fn reaches(&self, other: &Self) -> bool {
        if self.segments.is_empty() { other.job == self.job } else { self.peer(other).is_some() }
    }

    /// The address under which it knows `other`.
    pub fn known_address_of(&self, other: &Self) -> Ipv4Addr {
        self.peer(other).and_then(|peer| peer.fixed).unwrap_or(other.address)
    }

    /// They are the same for all endpoints with this job, these named networks and these addresses in subnets.
    pub fn peers(&self, all: &[Self]) -> Vec<Peer> {
        all.iter().filter_map(|other| self.peer(other)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub fn filter(&self, peers: Arc<[Peer]>, open_ports: &[OpenPort]) -> PeerFilter {
        PeerFilter {
            address: self.address,
            peers,
            subnets: SubnetRules::default(),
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
    /// By network, if it has any. Unlike rules, addresses have to be removed one by one.
    subnets: BTreeMap<String, SubnetRules>,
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
        self.subnets.retain(|network, _| wanted.contains_key(network));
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
            let former = self.subnets.remove(&network).unwrap_or_default();
            if filter.subnets != SubnetRules::default() {
                self.subnets.insert(network.clone(), filter.subnets.clone());
            }
            match namespace::inside(&path, || write(&filter, &former, node, &self.blocked).attempt(context)) {
                Ok(()) => drop(self.written.insert(network, filter)),
                Err(error) => failures.push((network, error)),
            }
        }
        failures
    }

    pub fn has_subnets(&self, network: &str) -> bool {
        self.subnets.contains_key(network)
    }

    /// Its namespace may be a new one.
    pub fn forget(&mut self, network: &str) {
        self.written.remove(network);
    }
}

fn write(filter: &PeerFilter, former: &SubnetRules, node: &[Ipv4Addr], blocked: &[Ipv4Net]) -> std::io::Result<()> {
    if filter.subnets != SubnetRules::default() || filter.subnets != *former {
        replace_subnet_rules(INTERFACE, filter.address, &filter.subnets, node)?;
        subnets::configure(&filter.subnets, former)?;
        match filter.subnets.spare_listeners(filter.address, node) {
            Ok(()) => subnets::choose_sources(&filter.subnets, filter.address)?,
            Err(error) => {
                tracing::warn!(address = %filter.address, %error, "in a subnet, VPN clients and servers on this address need the kernel module nft_socket");
            }
        }
    }
    // On loopback, a fixed address can be bound, but is never chosen as the source of a connection to another allocation.
    for fixed in filter.peers.iter().filter_map(|peer| peer.own_fixed).collect::<BTreeSet<_>>() {
        if filter.subnets.own.iter().any(|(own, _)| own.addr() == fixed) {
            continue;
        }
        // Another allocation on the bridge may have this address.
        for (setting, value) in [("arp_ignore", "1"), ("arp_announce", "2")] {
            sysctl::set(&format!("ipv4/conf/all/{setting}"), value).map_err(std::io::Error::other)?;
        }
        Netlink::open()?.add_address(LOOPBACK, Ipv4Net::from(fixed).into())?;
    }
    replace_peer_filter(INTERFACE, filter, node, blocked)
}
