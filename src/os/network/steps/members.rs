//! The members of named networks: their addresses, routes and peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::IpNet;

use super::{Node, pool};
use crate::aliases::{Member, Readiness};
use crate::attach::port_name;
use crate::error::NetworkError;
use crate::lease::Lease;
use crate::mac::Mac;
use crate::netlink::OpenPort;
use crate::subnets;
use pannier_util::clock::Timestamp;

impl Node {
    /// See [`Leases::join`](crate::lease::Leases::join).
    pub fn join(&mut self, alloc: &str, member: &Member) -> Result<Vec<(String, Ipv4Addr)>, NetworkError> {
        let job = if member.free_groups.contains(&member.group) { None } else { Some(member.job.as_str()) };
        let pool = pool(&self.config, self.cluster.as_ref(), self.leases.address_near(alloc, job))?;
        if self.leases.address_near(alloc, None).is_none() {
            let mut reserved = vec![IpNet::V4(self.config.subnet)];
            reserved.extend(self.config.subnet_v6.map(IpNet::V6));
            reserved.extend(self.cluster.as_ref().map(|cluster| IpNet::V4(cluster.settings.range)));
            subnets::check(member, &self.leases.aliases, &reserved)?;
        }
        self.leases.join(alloc, member, pool)
    }

    pub fn subnet_address(&self, alloc: &str) -> Result<Option<Ipv4Addr>, NetworkError> {
        self.leases.aliases.subnet_address(alloc)
    }

    pub(super) fn mac_of(&self, lease: &Lease) -> Mac {
        let member = self.leases.aliases.macs().find(|(address, _)| *address == lease.address);
        member.map_or(Mac::for_address(lease.address), |(_, mac)| mac)
    }

    pub(super) fn route_subnets(&mut self) {
        let mut wanted = self.leases.aliases.node_routes();
        // A member that has only joined has no interface yet.
        wanted.retain(|(_, address)| matches!(self.netlink.link(&port_name(*address)), Ok(Some(_))));
        let mut pools = vec![(self.config.subnet, self.config.gateway())];
        pools.extend(self.cluster.as_ref().map(|cluster| (cluster.settings.range, cluster.settings.address)));
        if let Err(error) = self.node_routes.apply(&mut self.netlink, wanted, &pools) {
            tracing::warn!(%error, "the node may not reach the fixed addresses of containers");
        }
    }

    /// Brings the rules of the named networks up to date. Only a failure in the network `required` is an error.
    pub(super) fn separate(&mut self, required: Option<&str>) -> Result<(), NetworkError> {
        if let Some(alloc) = required {
            self.filters.forget(alloc);
            self.name_rules.forget(alloc);
        }
        let node: Vec<Ipv4Addr> = self.cluster.iter().map(|cluster| cluster.settings.address).chain([self.config.gateway()]).collect();
        self.route_subnets();
        let mut wanted = self.leases.aliases.filters();
        for (alloc, filter) in &mut wanted {
            let Some(lease) = self.leases.get(alloc).filter(|lease| lease.is_routed()) else { continue };
            // The ingress of other nodes connects through the tunnel, where the rules of the cluster network decide.
            for mapping in lease.ports.iter().filter(|mapping| mapping.is_for_cluster) {
                filter.open_ports.extend(mapping.protocols().map(|protocol| OpenPort { protocol, port: mapping.port }));
            }
        }
        if wanted.values().any(|filter| filter.is_public_only) {
            let subnets = self.cluster.iter().map(|cluster| cluster.settings.range).chain([self.config.subnet]);
            self.filters.block(self.blocked.ranges(subnets));
        }
        let mut result = Ok(());
        for (alloc, error) in self.filters.apply(wanted, &self.config.state_dir, &node) {
            if required == Some(alloc.as_str()) {
                result = Err(error);
            } else {
                tracing::warn!(alloc, %error, "the peers of an allocation are out of date");
            }
        }
        self.write_name_rules();
        result
    }

    fn write_name_rules(&mut self) {
        self.name_rules.apply(self.leases.aliases.name_rules(Timestamp::now()), &self.config.state_dir);
    }

    /// See [`Leases::map_to`](crate::lease::Leases::map_to). Returns the addresses by network.
    pub fn map_bridge(&mut self) -> Result<BTreeMap<String, Ipv4Addr>, NetworkError> {
        let open = self.cluster.as_ref().map(|cluster| &cluster.settings).filter(|settings| settings.is_open);
        self.leases.map_to(open.map_or(&[], |settings| &settings.blocks))?;
        self.follow_leases();
        if self.leases.aliases.knows_remote && !self.leases.aliases.mapped.is_empty() {
            self.separate(None)?;
        }
        Ok(self.leases.iter().filter_map(|(alloc, lease)| Some((alloc.clone(), lease.mapped?))).collect())
    }

    pub fn set_remote_groups(&mut self, groups: &[crate::RemoteGroup]) -> Result<(), NetworkError> {
        self.leases.aliases.set_remote_groups(groups)?;
        self.separate(None)
    }

    pub fn block_cluster(&mut self, addresses: Option<BTreeSet<Ipv4Addr>>) -> Result<(), NetworkError> {
        let stored = addresses.map_or(Ok(()), |addresses| self.blocked.set(addresses));
        self.separate(None).and(stored)
    }

    /// Sets the readiness of each of these networks. This takes hardly longer than for one.
    pub fn set_readiness(&mut self, networks: &BTreeMap<String, Readiness>) -> Result<(), NetworkError> {
        let mut has_changed = false;
        for (network, readiness) in networks {
            has_changed |= self.leases.aliases.set_readiness(network, *readiness);
        }
        if has_changed {
            // Traffic comes before the files, which a full disk may refuse.
            self.write_name_rules();
            self.leases.aliases.publish()?;
        }
        let is_any_ready = networks.values().any(|readiness| *readiness == Readiness::Ready);
        if is_any_ready && self.leases.aliases.knows_remote { self.separate(None) } else { Ok(()) }
    }
}
