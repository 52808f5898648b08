//! Chooses the instance for a request: first the version, then the less busy of two random instances.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::Proxy;
use super::delivery::Delivery;
use super::demand::Demand;
use super::instance::{Instance, Lease, Target};
use super::outage::Outage;
use super::workers::random;
use crate::statistics::RouteLoad;
use crate::table;
use pannier_util::random::split_mix;

/// How many withdrawn canaries a route remembers.
const MAX_ABSENT: usize = 32;

#[derive(Default)]
pub struct Balancer {
    members: ArcSwap<Members>,
    pub outage: Outage,
    pub demand: Demand,
}

#[derive(Default)]
struct Members {
    stable: Vec<Arc<Instance>>,
    /// Empty unless canaries have a weight of their own.
    canaries: Vec<Arc<Instance>>,
    canary_percent: u8,
    has_own_edits: bool,
    /// Withdrawn canaries, the newest first. One whose check fails for a while must return with its errors.
    absent: Vec<Arc<Instance>>,
}

/// What a request says about its instance.
#[derive(Clone, Copy, Default)]
pub struct Preference {
    /// The hash of a sticky client.
    pub key: Option<u64>,
    /// The instance that its cookie names, by [`short_hash`].
    pub instance: Option<u32>,
    pub wants_canary: bool,
}

impl Balancer {
    pub fn of(targets: impl Iterator<Item = Target>, delivery: &Arc<Delivery>) -> Self {
        let stable: Vec<_> = targets.map(|target| Instance::new(String::new(), target)).collect();
        for instance in &stable {
            instance.delivery.store(Arc::clone(delivery));
        }
        Self { members: ArcSwap::from_pointee(Members { stable, ..Members::default() }), ..Self::default() }
    }

    /// Instances that stay and keep their protocol keep their connections. The others are withdrawn.
    pub fn update(&self, instances: &[(&table::Instance, Arc<Delivery>)], canary_percent: Option<u8>) {
        let before = self.instances();
        let mut former: HashMap<_, _> = before.iter().map(|instance| ((instance.id.as_str(), instance.target.clone()), instance)).collect();
        let old = self.members.load_full();
        let absent = old.canaries.iter().chain(&old.absent).filter(|canary| instances.iter().all(|(source, _)| source.id != canary.id));
        let absent = absent.take(MAX_ABSENT).cloned().collect();
        let mut members = Members { canary_percent: canary_percent.unwrap_or(0), absent, ..Members::default() };
        for (source, delivery) in instances {
            let target = Target::Address(source.address);
            let key = (source.id.as_str(), target.clone());
            let stays = former.get(&key).is_some_and(|instance| instance.delivery.load().has_protocol_of(delivery));
            let instance = if stays { former.remove(&key).cloned() } else { None };
            if instance.is_none() {
                self.outage.end();
            }
            let instance = instance.unwrap_or_else(|| match old.absent.iter().find(|canary| canary.id == source.id) {
                Some(canary) => canary.successor(target),
                None => Instance::new(source.id.clone(), target),
            });
            instance.delivery.store(Arc::clone(delivery));
            members.has_own_edits |= delivery.edits.is_some();
            let list = if source.is_canary && canary_percent.is_some() { &mut members.canaries } else { &mut members.stable };
            list.push(instance);
        }
        self.members.store(Arc::new(members));
        self.demand.announce_instances();
        former.values().for_each(|instance| instance.withdraw());
    }

    pub fn instances(&self) -> Vec<Arc<Instance>> {
        let members = self.members.load();
        [members.stable.as_slice(), &members.canaries].concat()
    }

    /// The first of these values of [`short_hash`] that belongs to an instance.
    pub fn first_known(&self, hashes: &[u32]) -> Option<u32> {
        let members = self.members.load();
        hashes.iter().copied().find(|hash| members.stable.iter().chain(&members.canaries).any(|instance| short_hash(instance) == *hash))
    }

    /// Whether an instance needs other changes of a request than those of the route.
    pub fn has_own_edits(&self) -> bool {
        self.members.load().has_own_edits
    }

    pub fn has_working_instance(&self) -> bool {
        let members = self.members.load();
        members.stable.iter().chain(&members.canaries).any(|instance| !instance.is_skipped())
    }

    /// Whether the route has no instance, and its requests wait for one.
    pub fn awaits_instance(&self) -> bool {
        let members = self.members.load();
        self.outage.expects_instance() && members.stable.is_empty() && members.canaries.is_empty()
    }

    /// Waits before the next attempt of a request that no instance took. Returns `false` if it must fail.
    pub async fn pause(&self, proxy: &Proxy, waits_since: &mut Option<Instant>) -> bool {
        if self.demand.is_on() && self.outage.expects_instance() {
            self.demand.pause(&proxy.first_waiter, waits_since).await
        } else {
            self.outage.pause(waits_since).await
        }
    }

    /// `None` if there is nothing to report.
    pub fn load(&self, route: &str) -> Option<RouteLoad> {
        let attempts = if self.demand.is_on() { self.demand.attempts() } else { 0 };
        let canaries: Vec<_> = self.members.load().canaries.iter().map(|instance| instance.responses()).collect();
        if attempts == 0 && canaries.is_empty() {
            return None;
        }
        let in_flight = self.demand.waiting() + self.instances().iter().map(|instance| instance.in_flight()).sum::<u32>();
        Some(RouteLoad { route: route.to_owned(), in_flight, attempts, canaries })
    }

    pub fn sweep(&self) {
        self.instances().iter().for_each(|instance| instance.close_unused());
    }

    /// Also returns whether no other instance remains to be tried. Skipped instances come last.
    pub fn pick(&self, preference: Preference, tried: &[Arc<Instance>]) -> Option<(Lease, bool)> {
        self.demand.count_attempt();
        loop {
            let members = self.members.load();
            let [first, second] = members.versions(preference);
            let is_new = |instance: &Arc<Instance>| !tried.iter().any(|other| Arc::ptr_eq(other, instance));
            let works = |instance: &Arc<Instance>| !instance.is_skipped() && is_new(instance);
            let among = |is_eligible: &dyn Fn(&Arc<Instance>) -> bool| {
                choose(first, preference, is_eligible).or_else(|| choose(second, preference, is_eligible))
            };
            let instance = among(&works).or_else(|| among(&is_new))?;
            // If it was withdrawn just now, the next round has the new list.
            if let Some(lease) = instance.lease() {
                return Some((lease, tried.len() + 1 >= first.len() + second.len()));
            }
        }
    }
}

impl Members {
    /// The instances of the chosen version, and those that may replace them.
    fn versions(&self, preference: Preference) -> [&[Arc<Instance>]; 2] {
        if self.canaries.is_empty() || (self.canary_percent == 0 && !preference.wants_canary) {
            [&self.stable, &[]]
        } else if preference.wants_canary || preference.key.map_or_else(random, split_mix) % 100 < u64::from(self.canary_percent) {
            [&self.canaries, &self.stable]
        } else {
            [&self.stable, &self.canaries]
        }
    }
}

fn choose<'a>(
    list: &'a [Arc<Instance>],
    preference: Preference,
    is_eligible: &dyn Fn(&Arc<Instance>) -> bool,
) -> Option<&'a Arc<Instance>> {
    if list.len() < 2 {
        return list.first().filter(|instance| is_eligible(instance));
    }
    let named = preference.instance.and_then(|hash| list.iter().find(|instance| short_hash(instance) == hash && is_eligible(instance)));
    if named.is_some() {
        return named;
    }
    if let Some(key) = preference.key {
        // Rendezvous hashing: all nodes agree, and a change moves only the clients of the instance that came or went.
        return list.iter().filter(|instance| is_eligible(instance)).max_by_key(|instance| split_mix(key ^ instance.hash));
    }
    let number = random();
    let first = (number >> 32) as usize % list.len();
    let second = (first + 1 + number as u32 as usize % (list.len() - 1)) % list.len();
    let pair = [&list[first], &list[second]].into_iter().filter(|instance| is_eligible(instance));
    let any = || list[first..].iter().chain(&list[..first]).find(|instance| is_eligible(instance));
    pair.min_by_key(|instance| instance.in_flight()).or_else(any)
}

/// Names an instance in a cookie.
pub fn short_hash(instance: &Instance) -> u32 {
    instance.hash as u32
}

/// FNV-1a, mixed once more. All nodes and releases must compute the same value.
pub fn hash(bytes: &[u8]) -> u64 {
    split_mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)))
}

pub fn hash_address(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(address) => hash(&address.octets()),
        IpAddr::V6(address) => hash(&address.octets()),
    }
}
