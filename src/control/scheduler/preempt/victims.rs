//! Chooses the allocations that leave one node so that one more instance fits.
//!
//! Residents of lower priority go first. Within one priority, residents whose group may still lose instances (`migrate.max_parallel`) go
//! before others. Among these, the resident whose size is closest to what is still missing goes first (Euclidean distance over compute,
//! cores, memory and disk, each relative to the request). Residents that free nothing of what is missing are skipped. Finally, victims that
//! are not needed after all stay, the highest priority first. Every remaining victim is necessary.

use super::residents::{Resident, Residents};
use crate::packing::Obstacle;
use pannier_model::fit::{self, Dimension, Usage};
use pannier_model::{Node, ResourceRequest};

/// What a node lacks for the instance, given what others hold there.
pub type Shortage<'a> = dyn Fn(&Usage) -> Option<Obstacle> + 'a;

/// What an instance needs of a node.
pub struct Need<'a> {
    pub node: &'a Node,
    pub available: ResourceRequest,
    /// Compute of whole cores included.
    pub requested: ResourceRequest,
    /// Checks everything beyond compute, memory, disk and the number of cores. `None`: the instance needs nothing else.
    pub shortage: Option<&'a Shortage<'a>>,
}

/// What a node's allocations hold after some of them have left.
#[derive(Clone)]
struct RemainingUsage {
    used: ResourceRequest,
    /// Only set if ports, core ids or devices matter, because it is expensive to copy.
    full: Option<Usage>,
}

impl RemainingUsage {
    fn remove(&mut self, node: &Node, resident: &Resident) {
        self.used = fit::subtract(self.used, resident.alloc.requested);
        if let Some(usage) = &mut self.full {
            usage.remove_beside_reserved(node, &resident.alloc);
        }
    }

    fn put_back(&mut self, node: &Node, resident: &Resident) {
        self.used = fit::add(self.used, resident.alloc.requested);
        if let Some(usage) = &mut self.full {
            usage.add(node, &resident.alloc);
        }
    }
}

impl Need<'_> {
    fn obstacle(&self, trial: &RemainingUsage) -> Option<Obstacle> {
        if let Some(dimension) = fit::first_exhausted(self.available, trial.used, self.requested) {
            return Some(Obstacle::Exhausted(dimension));
        }
        self.shortage.and_then(|shortage| shortage(trial.full.as_ref()?))
    }

    /// What is missing, dimension by dimension.
    fn missing(&self, trial: &RemainingUsage) -> ResourceRequest {
        fit::subtract(fit::add(trial.used, self.requested), self.available)
    }
}

/// A smallest set of `candidates` that must leave so that the instance fits beside `usage`; empty if it fits already. `None`: it does not
/// fit even without all of them. `candidates` are sorted by ascending priority. `residents` knows how many others of their groups leave.
pub fn choose<'a>(need: &Need<'_>, usage: &Usage, candidates: &[&'a Resident], residents: &Residents) -> Option<Vec<&'a Resident>> {
    let mut trial = RemainingUsage { used: usage.requested, full: need.shortage.is_some().then(|| usage.clone()) };
    let mut victims: Vec<&Resident> = Vec::new();
    let mut left: Vec<&'a Resident> = candidates.to_vec();
    while let Some(obstacle) = need.obstacle(&trial) {
        let at = next(need, &trial, obstacle, &left, &victims, residents)?;
        let victim = left.remove(at);
        trial.remove(need.node, victim);
        victims.push(victim);
    }
    spare(need, &mut trial, &mut victims);
    Some(victims)
}

fn next(
    need: &Need<'_>,
    trial: &RemainingUsage,
    obstacle: Obstacle,
    left: &[&Resident],
    victims: &[&Resident],
    all: &Residents,
) -> Option<usize> {
    let missing = need.missing(trial);
    let mut best: Option<((u8, bool, f64), usize)> = None;
    for (at, resident) in left.iter().enumerate() {
        if best.is_some_and(|((priority, ..), _)| priority < resident.priority) {
            break;
        }
        if !helps(obstacle, missing, resident) {
            continue;
        }
        let key = (resident.priority, is_beyond(resident, victims, all), distance(need.requested, missing, resident.alloc.requested));
        if best.is_none_or(|(best, _)| key.partial_cmp(&best).is_some_and(std::cmp::Ordering::is_lt)) {
            best = Some((key, at));
        }
    }
    best.map(|(_, at)| at)
}

/// Whether one more eviction of the resident's group exceeds the number that may leave at once.
pub fn is_beyond(resident: &Resident, victims: &[&Resident], all: &Residents) -> bool {
    let same = |other: &&&Resident| other.alloc.group == resident.alloc.group && other.alloc.job == resident.alloc.job;
    let here = u32::try_from(victims.iter().filter(same).count()).unwrap_or(u32::MAX);
    all.leaving(resident).saturating_add(here) >= resident.max_parallel
}

/// Whether evicting `resident` frees something that is missing.
fn helps(obstacle: Obstacle, missing: ResourceRequest, resident: &Resident) -> bool {
    let requested = resident.alloc.requested;
    match obstacle {
        Obstacle::Exhausted(Dimension::Port(port)) => resident.alloc.ports.iter().any(|held| held.value == port),
        Obstacle::NoDynamicPort => !resident.alloc.ports.is_empty(),
        Obstacle::Exhausted(Dimension::Devices) => !resident.alloc.devices.is_empty(),
        Obstacle::Exhausted(Dimension::Numa) => !resident.alloc.cores.is_empty() || !resident.alloc.devices.is_empty(),
        // There are enough free cores, but not the right ones.
        Obstacle::Exhausted(Dimension::Cores) if missing.cores == 0 => !resident.alloc.cores.is_empty(),
        Obstacle::Exhausted(_) => {
            (missing.cpu.0 > 0 && requested.cpu.0 > 0)
                || (missing.cores > 0 && requested.cores > 0)
                || (missing.memory.0 > 0 && requested.memory.0 > 0)
                || (missing.disk.0 > 0 && requested.disk.0 > 0)
        }
        Obstacle::Reserved | Obstacle::DistinctHosts | Obstacle::DistinctProperty(_) => false,
    }
}

fn distance(requested: ResourceRequest, missing: ResourceRequest, freed: ResourceRequest) -> f64 {
    let part = |requested: u64, missing: u64, freed: u64| {
        if requested == 0 {
            return 0.0;
        }
        let off = (missing as f64 - freed as f64) / requested as f64;
        off * off
    };
    part(requested.cpu.0, missing.cpu.0, freed.cpu.0)
        + part(requested.cores.into(), missing.cores.into(), freed.cores.into())
        + part(requested.memory.0, missing.memory.0, freed.memory.0)
        + part(requested.disk.0, missing.disk.0, freed.disk.0)
}

/// Removes victims that are not needed after all.
fn spare(need: &Need<'_>, trial: &mut RemainingUsage, victims: &mut Vec<&Resident>) {
    if victims.len() < 2 {
        return;
    }
    victims.sort_by_key(|victim| (std::cmp::Reverse(victim.priority), victim.alloc.id));
    let mut at = 0;
    while at < victims.len() {
        trial.put_back(need.node, victims[at]);
        if need.obstacle(trial).is_none() {
            victims.remove(at);
        } else {
            trial.remove(need.node, victims[at]);
            at += 1;
        }
    }
}
