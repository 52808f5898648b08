//! Short names by which the groups of one job find each other on the node's bridge.
//!
//! Programs such as nginx resolve a name only when they start. So the name of each replica has one address for as long as a program on the
//! node may know it, and [`forwards`] leads that address to the replica's current instance. The name server reads one file per network, with
//! lines as in `/etc/hosts`.

mod filters;
mod forwards;
mod holds;
mod job_record;
mod name_files;
mod names;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::Ipv4Net;

pub use self::forwards::WrittenRules;
pub use self::holds::Readiness;
use self::job_record::{JobRecord, Replica, instance};
use crate::error::NetworkError;
use crate::mac::Mac;
use crate::remote_groups::RemoteGroup;
use crate::segments::{Endpoint, Separation};
use crate::subnets;
use crate::visible_names::InstanceNames;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;

/// The directory below the state directory.
const DIRECTORY: &str = "aliases";

/// No network's name begins with a dot.
const RECORDS: &str = ".jobs.json";

/// An instance of a job that has aliases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Unique in the cluster.
    pub job: String,
    /// The aliases of the job's highest version apply to all of its networks. An instance also keeps those of its own version.
    pub version: u64,
    /// In lower case, by group.
    pub aliases: BTreeMap<String, Vec<String>>,
    pub group: String,
    pub index: u32,
    pub separation: Separation,
    /// The groups that run on any node. No address is kept for their instances.
    pub free_groups: BTreeSet<String>,
    /// It takes the place of an instance on this node or another one.
    pub is_replacement: bool,
}

/// The file with the names that a network resolves.
pub fn file(state_dir: &Path, network: &str) -> PathBuf {
    state_dir.join(DIRECTORY).join(network)
}

/// The records of all jobs with aliases on a node.
#[derive(Debug)]
pub struct Aliases {
    state_dir: PathBuf,
    jobs: BTreeMap<String, JobRecord>,
    /// The content of each network's file, as this process has written it.
    written: BTreeMap<String, Arc<str>>,
    /// The jobs that have changed since then. Networks that come or go together share one write.
    changed: BTreeSet<String>,
    remote: Vec<RemoteGroup>,
    /// Until then, the rules of an earlier agent know more.
    pub(crate) knows_remote: bool,
    /// The cluster address of each address on the bridge that has one. Connections to the address of a group come from it.
    pub(crate) mapped: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// The subnet of the node's bridge.
    pub(crate) bridge: Option<Ipv4Net>,
}

impl Aliases {
    /// Reads the records of an earlier agent, and forgets the networks that do not exist. Records are only damaged by a power failure,
    /// which also ends all networks.
    pub fn load(state_dir: &Path, exists: &dyn Fn(&str) -> bool) -> Result<Self, NetworkError> {
        let jobs = fs::read(file(state_dir, RECORDS)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let mut aliases = Self {
            state_dir: state_dir.to_owned(),
            jobs: jobs.unwrap_or_default(),
            written: BTreeMap::new(),
            changed: BTreeSet::new(),
            remote: Vec::new(),
            knows_remote: false,
            mapped: BTreeMap::new(),
            bridge: None,
        };
        let gone: Vec<String> = aliases.jobs.values().flat_map(|job| job.networks.keys()).filter(|name| !exists(name)).cloned().collect();
        for network in &gone {
            aliases.leave(network);
        }
        aliases.jobs.values_mut().for_each(JobRecord::restore_reservations);
        aliases.publish()?;
        Ok(aliases)
    }

    /// The addresses that no other network may get.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.jobs.values().flat_map(|job| job.reserved.values().copied().chain(job.networks.values().map(|(_, address)| *address)))
    }

    pub fn address_of(&self, network: &str) -> Option<Ipv4Addr> {
        self.jobs.values().find_map(|job| Some(job.networks.get(network)?.1))
    }

    /// The networks that exist, without the awaited ones.
    fn present(&self) -> impl Iterator<Item = Endpoint<'_>> {
        self.jobs.iter().flat_map(|(job, record)| record.networks.keys().filter_map(move |network| record.endpoint(job, network)))
    }

    /// The address and the MAC address of each network.
    pub fn macs(&self) -> impl Iterator<Item = (Ipv4Addr, Mac)> {
        self.present().map(|endpoint| (endpoint.address, endpoint.mac()))
    }

    /// The first address of a network in a subnet that it declares: an inherited one may go away. Fails if a subnet has none left for it.
    pub fn subnet_address(&self, network: &str) -> Result<Option<Ipv4Addr>, NetworkError> {
        let Some(endpoint) = self.jobs.iter().find_map(|(job, record)| record.endpoint(job, network)) else { return Ok(None) };
        let declared = endpoint.segments.iter().find(|segment| segment.subnet.is_some());
        let mut unassigned = endpoint.segments.iter().filter(|segment| endpoint.assigned_in(segment).is_none());
        match unassigned.find_map(|segment| segment.subnet) {
            Some(subnet) => Err(NetworkError::SubnetFull(subnet.range)),
            None => Ok(declared.and_then(|segment| endpoint.assigned_in(segment))),
        }
    }

    /// Each address in a subnet that the node should reach, with the address of its network.
    pub fn node_routes(&self) -> Vec<(Ipv4Addr, Ipv4Addr)> {
        let mut routes = Vec::new();
        for endpoint in self.present() {
            for segment in endpoint.segments.iter().filter(|segment| segment.has_node_route) {
                routes.extend(endpoint.assigned_in(segment).map(|address| (address, endpoint.address)));
            }
        }
        routes
    }

    /// Derives the redirected addresses, and those in subnets.
    pub fn update_addresses(&mut self) {
        for (job, record) in &mut self.jobs {
            record.update_redirected(job, &self.remote);
        }
        let all: Vec<Endpoint<'_>> = self.jobs.iter().flat_map(|(job, record)| record.endpoints(job)).collect();
        let mut assigned = subnets::assign(&all, self.jobs.values().flat_map(|record| record.subnets.values().flatten()));
        for record in self.jobs.values_mut() {
            let mut own = record.used();
            own.extend(record.reserved.values().copied());
            record.subnets.extend(own.iter().filter_map(|address| assigned.remove_entry(address)));
            record.subnets.retain(|address, addresses| own.contains(address) && !addresses.is_empty());
        }
    }

    pub fn is_separated(&self, network: &str) -> bool {
        self.jobs.values().any(|job| job.separated.contains_key(network))
    }

    /// Any address that is kept for the job, if it has a network.
    pub fn address_of_job(&self, job: &str) -> Option<Ipv4Addr> {
        self.jobs.get(job).filter(|record| !record.networks.is_empty())?.reserved.values().next().copied()
    }

    /// The address of the instance's name, unless a network has it.
    pub fn free_reservation(&self, member: &Member) -> Option<Ipv4Addr> {
        let job = self.jobs.get(&member.job).filter(|_| !member.free_groups.contains(&member.group))?;
        let address = *job.reserved.get(&instance(&member.group, member.index))?;
        (!job.used().contains(&address)).then_some(address)
    }

    /// Frees the addresses of the jobs without a network that `is_dropped` selects by their name and address. Returns whether there were any.
    pub fn drop_dormant(&mut self, is_dropped: impl Fn(&str, Ipv4Addr) -> bool) -> bool {
        let count = self.jobs.len();
        self.jobs.retain(|job, record| !record.networks.is_empty() || !record.reserved.values().any(|address| is_dropped(job, *address)));
        self.jobs.len() < count
    }

    /// Adds a network to its job. Returns the groups that need [`Self::reserve`]. [`Self::publish`] has to follow.
    pub fn join(&mut self, network: &str, member: &Member, address: Ipv4Addr) -> Vec<String> {
        self.changed.insert(member.job.clone());
        let job = self.jobs.entry(member.job.clone()).or_default();
        if member.version >= job.version {
            (job.version, job.aliases) = (member.version, member.aliases.clone());
            job.segments.clone_from(&member.separation.segments);
        }
        if let Some(segments) = member.separation.segments.get(&member.group) {
            job.separated.insert(network.to_owned(), (segments.clone(), member.separation.open_ports.clone()));
        }
        if member.separation.names != InstanceNames::default() {
            job.instance_names.insert(network.to_owned(), member.separation.names.clone());
        }
        job.own_aliases.insert(network.to_owned(), member.aliases.get(&member.group).cloned().unwrap_or_default());
        if job.networks.insert(network.to_owned(), (member.group.clone(), address)).is_none() {
            if !member.free_groups.contains(&member.group) {
                let named = *job.reserved.entry(instance(&member.group, member.index)).or_insert(address);
                job.replicas.insert(network.to_owned(), Replica { address: named, version: member.version });
            }
            if job.has_ready(&member.group) {
                job.hidden.insert(network.to_owned());
            }
            if member.is_replacement {
                job.interrupt(network, Timestamp::now());
            }
        }
        job.aliases
            .keys()
            .filter(|group| !member.free_groups.contains(*group) && !job.reserved.contains_key(&instance(group, 0)))
            .cloned()
            .collect()
    }

    /// Keeps an address for the first instance of a group.
    pub fn reserve(&mut self, job: &str, group: &str, address: Ipv4Addr) {
        if let Some(job) = self.jobs.get_mut(job) {
            job.reserved.insert(instance(group, 0), address);
        }
    }

    /// Sets how the name of the group leads to this network. Returns whether that is a change, which [`Self::publish`] has to follow.
    pub fn set_readiness(&mut self, network: &str, readiness: Readiness) -> bool {
        let Some((name, job)) = self.jobs.iter_mut().find(|(_, job)| job.networks.contains_key(network)) else { return false };
        let set = |networks: &mut BTreeSet<String>, is_member| {
            if is_member { networks.insert(network.to_owned()) } else { networks.remove(network) }
        };
        let is_ready = readiness == Readiness::Ready;
        let has_ready_changed = set(&mut job.ready, is_ready);
        let has_closed_changed = set(&mut job.closed, matches!(readiness, Readiness::Closed | Readiness::Draining));
        if has_ready_changed {
            set(&mut job.hidden, !is_ready);
        }
        // A crash begins no hold, or a task that keeps crashing would let all of its callers hang.
        if has_closed_changed && readiness == Readiness::Draining {
            job.interrupt(network, Timestamp::now());
        }
        if is_ready {
            let named = job.named_address(network, job.networks[network].1);
            job.restarting.remove(&named);
        }
        let has_changed = has_ready_changed || has_closed_changed;
        if has_changed {
            self.changed.insert(name.clone());
        }
        has_changed
    }

    /// Does nothing for a network without aliases. [`Self::publish`] has to follow.
    pub fn leave(&mut self, network: &str) {
        let Some((name, job)) = self.jobs.iter_mut().find(|(_, job)| job.networks.contains_key(network)) else { return };
        self.changed.insert(name.clone());
        job.networks.remove(network);
        let replica = job.replicas.remove(network);
        let has_name = job.own_aliases.remove(network).is_some_and(|aliases| !aliases.is_empty());
        // Nobody has resolved the address of an instance without aliases, such as that of a one-off command.
        if let Some(Replica { address, .. }) = replica
            && !has_name
            && job.replicas.values().all(|other| other.address != address)
        {
            job.reserved.retain(|_, reserved| *reserved != address);
        }
        job.separated.remove(network);
        self.written.remove(network);
        job.instance_names.remove(network);
        job.ready.remove(network);
        job.hidden.remove(network);
        job.closed.remove(network);
        if job.networks.is_empty() {
            job.become_dormant();
        }
        self.forget_unknown_jobs();
        fs::remove_file(file(&self.state_dir, network)).or_log();
    }

    /// Keeps a job without networks only while a member of its named networks runs, such as the reverse proxy of another project.
    fn forget_unknown_jobs(&mut self) {
        let in_use: BTreeSet<String> = self.present().flat_map(|endpoint| endpoint.segments).map(|segment| segment.name.clone()).collect();
        let is_known = |job: &JobRecord| !job.reserved.is_empty() && !job.former_segments.is_disjoint(&in_use);
        self.jobs.retain(|_, job| !job.networks.is_empty() || is_known(job));
    }

    pub fn set_remote_groups(&mut self, groups: &[RemoteGroup]) -> Result<(), NetworkError> {
        (self.remote, self.knows_remote) = (groups.to_vec(), true);
        self.changed.extend(self.jobs.keys().cloned());
        self.publish()
    }
}
