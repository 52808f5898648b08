//! Leads the address of each name to the instance that serves it now.
//!
//! An instance gets the address of its name if that is free. One that starts beside its predecessor gets another address. Its callers then
//! translate between the two, so a program that has resolved the name once reaches each later instance.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use ipnet::Ipv4Net;

use super::Aliases;
use super::job_record::{JobRecord, group_of};
use crate::error::Attempt as _;
use crate::namespace::{self, namespace_path};
use crate::netlink::{Forwards, Hold, forget_udp, replace_forwards, replace_holds};
use crate::segments::Endpoint;
use pannier_util::clock::Timestamp;

/// The address of a name that may have to lead to another address.
struct ForwardedAddress<'a> {
    named: Endpoint<'a>,
    group: &'a str,
    /// The instances that may get its connections, the preferred one first.
    candidates: Vec<Candidate<'a>>,
}

struct Candidate<'a> {
    endpoint: Endpoint<'a>,
    /// The address belongs to another replica of its group, so it only gets connections while that replica restarts or has no instance.
    is_other_replica: bool,
    is_ready: bool,
    version: u64,
}

impl JobRecord {
    fn forwarded_addresses<'a>(&'a self, job: &'a str) -> Vec<ForwardedAddress<'a>> {
        let mut instances: BTreeMap<Ipv4Addr, Vec<Ipv4Addr>> = BTreeMap::new();
        for (network, (_, address)) in &self.networks {
            instances.entry(self.named_address(network, *address)).or_default().push(*address);
        }
        let mut forwarded = Vec::new();
        for (replica, &address) in &self.reserved {
            let is_direct = instances.get(&address).is_some_and(|instances| *instances == [address]);
            let is_restarting = self.restarting.contains(&address);
            if (is_direct && !is_restarting) || self.redirected.contains(&address) {
                continue;
            }
            let mut candidates = self.candidates(job, group_of(replica), address);
            if candidates.is_empty() {
                continue;
            }
            // The earlier version serves until it stops, so a canary that fails never gets these connections.
            candidates.sort_by_key(|candidate| (candidate.is_other_replica, !candidate.is_ready, candidate.version));
            if is_restarting {
                candidates.sort_by_key(|candidate| !candidate.is_ready);
            }
            let named = self.endpoints(job).find(|endpoint| endpoint.address == address);
            let named = named.unwrap_or(Endpoint { job, address, segments: &[], subnets: &[] });
            forwarded.push(ForwardedAddress { named, group: group_of(replica), candidates });
        }
        forwarded
    }

    fn candidates<'a>(&'a self, job: &'a str, group: &str, named: Ipv4Addr) -> Vec<Candidate<'a>> {
        let mut candidates = Vec::new();
        for (network, (own_group, address)) in &self.networks {
            if own_group == group
                && let Some(endpoint) = self.endpoint(job, network)
            {
                candidates.push(Candidate {
                    endpoint,
                    is_other_replica: self.named_address(network, *address) != named,
                    is_ready: self.ready.contains(network),
                    version: self.replicas.get(network).map_or(0, |replica| replica.version),
                });
            }
        }
        candidates
    }
}

impl ForwardedAddress<'_> {
    fn add_rules(&self, caller: &Endpoint<'_>, callers_group: &str, bridge: Option<Ipv4Net>, forwards: &mut Forwards) {
        // The replicas of a cluster call each other by address, and mean exactly that replica.
        let is_own_group = caller.job == self.named.job && callers_group == self.group;
        let is_allowed = |candidate: &&Candidate<'_>| caller.reaches(&candidate.endpoint) && !(is_own_group && candidate.is_other_replica);
        let reachable: Vec<&Candidate<'_>> = self.candidates.iter().filter(is_allowed).collect();
        let Some(serving) = reachable.first().map(|candidate| &candidate.endpoint) else { return };
        let known = caller.known_address_of(&self.named);
        if serving.address != self.named.address {
            forwards.destinations.push((known.into(), serving.address.into()));
            let pairs = caller.ipv6_of(&self.named, bridge).into_iter().zip(caller.ipv6_of(serving, bridge));
            forwards.destinations.extend(pairs.filter(|(known, real)| known != real).map(|(known, real)| (known.into(), real.into())));
        }
        // A server may admit a client by its name.
        for candidate in reachable {
            if !candidate.is_other_replica && candidate.endpoint.address != self.named.address {
                forwards.sources.push((candidate.endpoint.address, known));
            }
        }
    }
}

/// The rules for the names that one network calls.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NameRules {
    forwards: Forwards,
    holds: Vec<Hold>,
}

impl Aliases {
    /// The rules of each network. Usually they are empty.
    pub fn name_rules(&self, now: Timestamp) -> BTreeMap<String, NameRules> {
        let mut held: Vec<_> = self.jobs.iter().map(|(job, record)| (job, record, record.holds(now))).collect();
        held.retain(|(_, _, holds)| !holds.is_empty());
        let forwarded: Vec<ForwardedAddress<'_>> = self.jobs.iter().flat_map(|(job, record)| record.forwarded_addresses(job)).collect();
        let mut by_network = BTreeMap::new();
        for (job, record) in &self.jobs {
            for (network, (group, _)) in &record.networks {
                let Some(caller) = record.endpoint(job, network) else { continue };
                // An instance resolves its own name to its own address, because a server may bind to that name.
                let own = record.named_address(network, caller.address);
                let mut rules = NameRules::default();
                for address in forwarded.iter().filter(|address| address.named.address != own) {
                    address.add_rules(&caller, group, self.bridge, &mut rules.forwards);
                }
                for (_, _, holds) in held.iter().filter(|(owner, held, _)| *owner == job || held.shares_segment_with(&caller)) {
                    rules.holds.extend(holds.iter().filter(|hold| hold.address != caller.address));
                }
                by_network.insert(network.clone(), rules);
            }
        }
        by_network
    }
}

/// The rules that this process has written, by network.
#[derive(Debug, Default)]
pub struct WrittenRules(BTreeMap<String, NameRules>);

impl WrittenRules {
    /// Writes the rules that have changed into the namespaces that exist. The next call repeats what has failed.
    pub fn apply(&mut self, wanted: BTreeMap<String, NameRules>, state_dir: &Path) {
        self.0.retain(|network, _| wanted.contains_key(network));
        for (network, rules) in wanted {
            let former = self.0.get(&network);
            let path = namespace_path(state_dir, &network);
            if former == Some(&rules) || !namespace::exists(&path) {
                continue;
            }
            match namespace::inside(&path, || write(&rules, former).attempt(|| "write the rules for names with nftables".to_owned())) {
                Ok(()) => drop(self.0.insert(network, rules)),
                Err(error) => tracing::warn!(network, %error, "an allocation may not reach the new instance of a name"),
            }
        }
    }

    /// The network's namespace may be a new one.
    pub fn forget(&mut self, network: &str) {
        self.0.remove(network);
    }
}

/// The known addresses that now lead elsewhere.
fn changed_destinations(former: &Forwards, current: &Forwards) -> Vec<IpAddr> {
    let removed = former.destinations.iter().filter(|pair| !current.destinations.contains(pair));
    let added = current.destinations.iter().filter(|pair| !former.destinations.contains(pair));
    removed.chain(added).map(|(known, _)| *known).collect()
}

fn write(rules: &NameRules, former: Option<&NameRules>) -> std::io::Result<()> {
    if former.is_none_or(|former| former.forwards != rules.forwards) {
        replace_forwards(&rules.forwards)?;
    }
    let changed = former.map(|former| changed_destinations(&former.forwards, &rules.forwards)).unwrap_or_default();
    if !changed.is_empty() {
        // A UDP client that keeps sending would stay with the former instance.
        forget_udp(changed.iter().any(IpAddr::is_ipv6), |flow| changed.contains(&flow.destination.ip()))?;
    }
    if former.is_none_or(|former| former.holds != rules.holds) {
        replace_holds(&rules.holds)?;
    }
    Ok(())
}
