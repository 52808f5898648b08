//! What a node stores about the networks of one job, and the names that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::netlink::OpenPort;
use crate::remote_groups::{LocalName, RemoteGroup};
use crate::segments::{Endpoint, Segment};
use crate::subnets::SubnetAddress;
use crate::visible_names::{InstanceNames, OwnView};
use pannier_util::clock::Timestamp;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct JobRecord {
    pub version: u64,
    pub aliases: BTreeMap<String, Vec<String>>,
    /// The address of each replica's name, by [`instance`]. It never changes.
    pub reserved: BTreeMap<String, Ipv4Addr>,
    /// The group and the address of each network.
    pub networks: BTreeMap<String, (String, Ipv4Addr)>,
    /// The networks whose tasks run, pass their checks and are not about to stop.
    #[serde(default)]
    pub ready: BTreeSet<String>,
    /// The networks that are not ready, but were so, or have joined a ready one. Replicas that start together are not hidden, because a
    /// program that resolves their name once must find them all.
    #[serde(default)]
    pub hidden: BTreeSet<String>,
    /// The aliases with which each network has joined. The highest version may lack them, and may have been rolled back.
    #[serde(default)]
    pub own_aliases: BTreeMap<String, Vec<String>>,
    /// The named networks of the highest version, by group.
    #[serde(default)]
    pub segments: BTreeMap<String, Vec<Segment>>,
    /// The named networks and the open ports with which each network has joined, if it has named networks.
    #[serde(default)]
    pub separated: BTreeMap<String, (Vec<Segment>, Vec<OpenPort>)>,
    /// The reserved addresses that lead to the address of their group. A program may still know them from the time when all replicas were
    /// on this node.
    #[serde(default)]
    pub redirected: BTreeSet<Ipv4Addr>,
    /// By the used or reserved address to which they belong.
    #[serde(default)]
    pub subnets: BTreeMap<Ipv4Addr, Vec<SubnetAddress>>,
    /// By network.
    #[serde(default)]
    pub instance_names: BTreeMap<String, InstanceNames>,
    /// By network. The networks of releases before 0.19 have none.
    #[serde(default)]
    pub replicas: BTreeMap<String, Replica>,
    /// The named networks that the job had when its last instance ended. Their other members may still know its addresses.
    #[serde(default)]
    pub former_segments: BTreeSet<String>,
    /// The networks whose tasks do not run, or are draining.
    #[serde(default)]
    pub closed: BTreeSet<String>,
    /// The addresses of the replicas that are being restarted or replaced, until they are ready again.
    #[serde(default)]
    pub restarting: BTreeSet<Ipv4Addr>,
    /// By group: until when connections wait for an instance.
    #[serde(default)]
    pub held_until: BTreeMap<String, Timestamp>,
}

/// The replica of a group for which a network was made.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Replica {
    /// The address of its name. The network has another one if that was in use.
    pub address: Ipv4Addr,
    /// The version of the job.
    pub version: u64,
}

impl JobRecord {
    /// Its networks, and then the reserved addresses that no network has. Those are in the named networks of their replica's instance, or
    /// else in those of the highest version.
    pub(super) fn endpoints<'a>(&'a self, job: &'a str) -> impl Iterator<Item = Endpoint<'a>> {
        let present = self.networks.keys().filter_map(move |network| self.endpoint(job, network));
        let used = self.used();
        let vacant = self.reserved.iter().filter(move |(_, address)| !used.contains(*address)).filter_map(move |(replica, &address)| {
            let instance = self.replicas.iter().find(|(_, instance)| instance.address == address);
            let segments = match instance {
                Some((network, _)) => self.endpoint(job, network)?.segments,
                None => self.segments.get(group_of(replica))?,
            };
            Some(Endpoint { job, address, segments, subnets: self.subnets_of(address) })
        });
        present.chain(vacant)
    }

    /// The address of the name of a network that has the address `own`.
    pub(super) fn named_address(&self, network: &str, own: Ipv4Addr) -> Ipv4Addr {
        self.replicas.get(network).map_or(own, |replica| replica.address)
    }

    /// Releases before 0.19 reserved the address of each canary, also of one that then failed. Its predecessor still runs, and callers know
    /// the address of that.
    pub(super) fn restore_reservations(&mut self) {
        let used = self.used();
        for (network, (group, address)) in &self.networks {
            if self.replicas.contains_key(network) || self.reserved.values().any(|reserved| reserved == address) {
                continue;
            }
            let is_vacant = |reserved: &Ipv4Addr| !used.contains(reserved) && !self.redirected.contains(reserved);
            if let Some((_, reserved)) =
                self.reserved.iter_mut().find(|(replica, reserved)| group_of(replica) == group && is_vacant(reserved))
            {
                *reserved = *address;
            }
        }
    }

    /// Forgets all but the addresses of its names and their holds, after its last network is gone.
    pub(super) fn become_dormant(&mut self) {
        let mut former_segments = std::mem::take(&mut self.former_segments);
        former_segments.extend(self.segments.values().flatten().map(|segment| segment.name.clone()));
        let reserved = std::mem::take(&mut self.reserved);
        let held_until = std::mem::take(&mut self.held_until);
        *self = Self { reserved, held_until, former_segments, ..Self::default() };
    }

    pub(super) fn endpoint<'a>(&'a self, job: &'a str, network: &str) -> Option<Endpoint<'a>> {
        let address = self.networks.get(network)?.1;
        let segments = self.separated.get(network).map(|(segments, _)| segments.as_slice()).unwrap_or_default();
        Some(Endpoint { job, address, segments, subnets: self.subnets_of(address) })
    }

    pub(super) fn subnets_of(&self, address: Ipv4Addr) -> &[SubnetAddress] {
        self.subnets.get(&address).map(Vec::as_slice).unwrap_or_default()
    }

    /// Applies the [`InstanceNames`]. Of an instance and its replacement, the one that is not hidden gets the name.
    fn name_instances<'a>(&'a self, job: &'a str, names: &mut Vec<LocalName<'a>>) {
        let mut instances = Vec::new();
        for (network, (_, address)) in &self.networks {
            let Some(own) = self.instance_names.get(network) else { continue };
            names.retain(|name| name.instance != Some(*address) || own.excluded.as_deref() != Some(name.alias));
            for (position, alias) in own.own.iter().enumerate() {
                let mut name = self.name_of(job, alias, network, *address);
                // The host name ends with its instance.
                if position == 0 {
                    name.address = *address;
                }
                instances.push((self.hidden.contains(network), name));
            }
        }
        instances.sort_unstable_by_key(|(is_hidden, name)| (*is_hidden, name.alias, name.address));
        for (_, name) in instances {
            if names.iter().all(|answered| answered.alias != name.alias) {
                names.push(name);
            }
        }
    }

    fn name_of<'a>(&self, job: &'a str, alias: &'a str, network: &str, own: Ipv4Addr) -> LocalName<'a> {
        LocalName { job, alias, address: self.named_address(network, own), instance: Some(own) }
    }

    /// The addresses that its networks have now.
    pub(super) fn used(&self) -> BTreeSet<Ipv4Addr> {
        self.networks.values().map(|(_, address)| *address).collect()
    }

    pub(super) fn reserved_for(&self, group: &str) -> Vec<Ipv4Addr> {
        let own = self.reserved.iter().filter(|(replica, _)| group_of(replica) == group);
        own.map(|(_, address)| *address).collect()
    }

    /// An address is redirected while its group runs on any node, and afterwards until an instance is ready at it.
    pub(super) fn update_redirected(&mut self, job: &str, remote: &[RemoteGroup]) {
        for network in &self.ready {
            if let Some((_, address)) = self.networks.get(network) {
                let named = self.named_address(network, *address);
                self.redirected.remove(&named);
            }
        }
        for group in remote.iter().filter(|group| group.runs_on_any_node && group.job == job) {
            let addresses = self.reserved_for(&group.name);
            self.redirected.extend(addresses);
        }
    }

    pub(super) fn has_ready(&self, group: &str) -> bool {
        self.networks.iter().any(|(network, (own, _))| own == group && self.ready.contains(network))
    }

    /// Each alias that a network has only from its own version, with that network and its address.
    fn earlier_names(&self) -> impl Iterator<Item = (&String, &String, Ipv4Addr)> {
        self.networks.iter().flat_map(move |(network, (group, address))| {
            let is_earlier = move |alias: &&String| !self.aliases.get(group).is_some_and(|aliases| aliases.contains(*alias));
            self.own_aliases.get(network).into_iter().flatten().filter(is_earlier).map(move |alias| (alias, network, *address))
        })
    }

    /// A group has the addresses of the replicas that have a network, but not of hidden ones while another is ready. Without any, it has
    /// the address of its first replica. It takes an alias over from another group only when it is ready, or when that group is gone.
    pub(super) fn names<'a>(&'a self, job: &'a str) -> Vec<LocalName<'a>> {
        let mut names = Vec::new();
        let earlier_names = self.earlier_names().collect::<Vec<_>>();
        let mut by_group: BTreeMap<&String, Vec<(&String, Ipv4Addr)>> = BTreeMap::new();
        for (network, (group, address)) in &self.networks {
            by_group.entry(group).or_default().push((network, *address));
        }
        for (group, aliases) in &self.aliases {
            let mut networks = by_group.remove(group).unwrap_or_default();
            let has_ready = networks.iter().any(|(network, _)| self.ready.contains(*network));
            networks.retain(|(network, _)| !(has_ready && self.hidden.contains(*network)));
            for alias in aliases.iter().filter(|alias| has_ready || !earlier_names.iter().any(|(earlier, ..)| earlier == alias)) {
                names.extend(networks.iter().map(|(network, address)| self.name_of(job, alias, network, *address)));
                if networks.is_empty() {
                    let first = self.reserved.get(&instance(group, 0));
                    names.extend(first.map(|&address| LocalName { job, alias, address, instance: None }));
                }
            }
        }
        let (hidden, shown): (Vec<_>, Vec<_>) = earlier_names.into_iter().partition(|(_, network, _)| self.hidden.contains(*network));
        names.extend(shown.into_iter().map(|(alias, network, address)| self.name_of(job, alias, network, address)));
        let answered: BTreeSet<&str> = names.iter().map(|name| name.alias).collect();
        let unanswered = hidden.into_iter().filter(|(alias, ..)| !answered.contains(alias.as_str()));
        names.extend(unanswered.map(|(alias, network, address)| self.name_of(job, alias, network, address)));
        self.name_instances(job, &mut names);
        names
    }

    /// `None` if the network has the address of its name.
    pub(super) fn own_view(&self, network: &str) -> Option<OwnView> {
        let own = self.networks.get(network)?.1;
        let named = self.named_address(network, own);
        (named != own).then_some(OwnView { named, own })
    }
}

/// The reverse of [`instance`].
pub(super) fn group_of(instance: &str) -> &str {
    instance.rsplit_once('[').map_or(instance, |(group, _)| group)
}

pub(super) fn instance(group: &str, index: u32) -> String {
    format!("{group}[{index}]")
}
