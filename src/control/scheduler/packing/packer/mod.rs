//! Greedy placement of equal instances: each goes to the node that has the best score at that moment.

mod obstacle;
mod terms;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::demand::Demand;
use super::devices::DeviceChoice;
use super::fleet::Grant;
use super::node_fit::shares;
use super::ranking::Ranking;
use super::spreads::Spreads;
use super::{Fleet, NodeOrd, cores, ports};
use pannier_model::device::DevicePosition;
use pannier_model::fit::{Dimension, Usage};
use pannier_model::scheduler_config::SchedulerAlgorithm;
use pannier_model::{AllocId, Allocation, ResourceRequest};
use pannier_util::random::split_mix;

pub use obstacle::Obstacle;

/// Where instances go: `count` of them on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pick {
    pub ord: NodeOrd,
    pub count: u32,
    /// The request of one instance, with the compute of whole cores on this node.
    pub requested: ResourceRequest,
    /// Dynamic host ports, in the order asked for, instance by instance.
    pub ports: Vec<u16>,
    /// Instance by instance.
    pub cores: Vec<u16>,
    /// The position of each device on the node, with the need that it is for (an index into
    /// [`super::DeviceDemand::needs`]); instance by instance.
    pub devices: Vec<(usize, DevicePosition)>,
    /// Allocations that leave the node for it.
    pub evicts: Vec<AllocId>,
}

impl Pick {
    /// Joins another pick on the same node.
    pub fn absorb(&mut self, other: Self) {
        debug_assert!(self.ord == other.ord && self.requested == other.requested, "instances of one group cost the same on one node");
        self.count += other.count;
        self.ports.extend(other.ports);
        self.cores.extend(other.cores);
        self.devices.extend(other.devices);
        self.evicts.extend(other.evicts);
    }
}

/// Places instances of one [`Demand`] one after the other.
#[derive(Debug)]
pub struct Packer<'a> {
    fleet: &'a mut Fleet,
    demand: Demand,
    ranking: Ranking,
    /// Candidates that have their one instance (`distinct_hosts`).
    used_up: Vec<bool>,
    /// The best node stays the best until it is full, see [`stays_best`].
    is_sticky: bool,
    /// How many more instances the candidates with a reservation may take, by slot.
    limits: BTreeMap<usize, u32>,
}

impl<'a> Packer<'a> {
    pub fn new(fleet: &'a mut Fleet, mut demand: Demand) -> Self {
        let slots = demand.candidates.len();
        fleet.refresh_typical();
        let (spreads, buckets) = Spreads::new(std::mem::take(&mut demand.spreads), slots);
        // The total is a mean, so a boost weighs less on a node with an affinity. When the boost changes for all nodes, a node with an
        // affinity and one without may change places.
        let is_boosted_alike =
            buckets.is_empty() || spreads.buckets() == 1 && demand.candidates.iter().all(|candidate| candidate.affinity == 0.0);
        let is_sticky = is_boosted_alike && stays_best(fleet, &demand);
        let ranking = Ranking::default();
        let mut packer = Self { fleet, demand, ranking, used_up: vec![false; slots], is_sticky, limits: BTreeMap::new() };
        let scored =
            (0u32..).take(slots).filter(|slot| packer.has_capacity(*slot as usize)).map(|slot| (slot, packer.own_score(slot as usize)));
        let ranking = Ranking::new(spreads, buckets, slots, scored);
        packer.ranking = ranking;
        packer
    }

    /// Lets each of these nodes take at most so many instances, because the rest of its room is reserved.
    pub(crate) fn with_limits(mut self, limits: &[(NodeOrd, u32)]) -> Self {
        self.limits = limits.iter().filter_map(|(ord, limit)| Some((self.slot(*ord)?, *limit))).collect();
        self
    }

    pub fn fleet(&self) -> &Fleet {
        self.fleet
    }

    /// Takes the best node for the next instance. `penalised` are nodes where the instance failed before:
    /// their totals get an additional term of -1.
    pub fn pick(&mut self, penalised: &[NodeOrd]) -> Option<Pick> {
        while let Some(slot) = self.ranking.best() {
            if penalised.contains(&self.demand.candidates[slot as usize].ord) {
                // A penalty only lowers a total, so the best node would be right if it had no
                // penalty. Now every candidate must be compared.
                return self.pick_by_scan(penalised);
            }
            if let Some(pick) = self.commit(slot as usize, 1) {
                return Some(pick);
            }
        }
        None
    }

    /// Takes the best node for the next instances, at most `limit`. It gets as many as would go there one after the other, as far as that
    /// is known without looking at other nodes.
    pub fn pick_run(&mut self, limit: u32) -> Option<Pick> {
        while let Some(slot) = self.ranking.best().filter(|_| limit > 0) {
            if let Some(pick) = self.commit(slot as usize, limit) {
                return Some(pick);
            }
        }
        None
    }

    /// Takes this node if it is a candidate and has capacity.
    pub fn pick_on(&mut self, ord: NodeOrd) -> Option<Pick> {
        self.commit(self.slot(ord)?, 1)
    }

    /// Takes this node after `victims` have left it.
    pub fn pick_in_place_of(&mut self, ord: NodeOrd, victims: &[Arc<Allocation>]) -> Option<Pick> {
        let start = self.fleet.checkpoint();
        for victim in victims {
            self.fleet.release(ord, victim);
        }
        let Some(pick) = self.pick_on(ord) else {
            self.fleet.roll_back(start);
            return None;
        };
        Some(Pick { evicts: victims.iter().map(|victim| victim.id).collect(), ..pick })
    }

    /// Number of candidate nodes.
    pub fn candidates(&self) -> usize {
        self.demand.candidates.len()
    }

    pub fn candidate(&self, slot: usize) -> NodeOrd {
        self.demand.candidates[slot].ord
    }

    /// What one instance takes from this node.
    pub fn request_on(&self, ord: NodeOrd) -> ResourceRequest {
        self.fleet.effective_request(ord, self.demand.requested)
    }

    fn pick_by_scan(&mut self, penalised: &[NodeOrd]) -> Option<Pick> {
        let boosts = self.ranking.boosts();
        let mut ranked: Vec<(Reverse<i64>, bool, u32)> = (0u32..)
            .take(self.demand.candidates.len())
            .filter(|slot| self.obstacle(*slot as usize).is_none())
            .map(|slot| {
                let is_penalised = penalised.contains(&self.demand.candidates[slot as usize].ord);
                (Reverse(self.penalised_total(slot, penalised, &boosts)), is_penalised, slot)
            })
            .collect();
        ranked.sort_unstable();
        ranked.into_iter().find_map(|(.., slot)| self.commit(slot as usize, 1))
    }

    fn slot(&self, ord: NodeOrd) -> Option<usize> {
        self.demand.candidates.binary_search_by_key(&ord, |candidate| candidate.ord).ok()
    }

    /// Places one instance on a candidate, or up to `limit` if the node stays the best, and ranks the candidate again. Returns `None` if
    /// the candidate can take none; it is then removed from the ranking.
    fn commit(&mut self, slot: usize, limit: u32) -> Option<Pick> {
        let position = u32::try_from(slot).ok()?;
        let limit = self.limits.get(&slot).map_or(limit, |left| limit.min(*left));
        let mut pick = if self.obstacle(slot).is_none() { self.take_one(slot) } else { None };
        if let Some(pick) = pick.as_mut().filter(|pick| pick.count < limit) {
            if self.is_sticky {
                self.fill(slot, limit, pick);
            } else if self.changes_only_its_own_score(pick.ord) {
                self.fill_while_best(position, limit, pick);
            }
        }
        let score = (pick.is_some() && self.obstacle(slot).is_none()).then(|| self.own_score(slot));
        self.ranking.set(position, score);
        pick
    }

    /// Continues with a node that stays the best: in one step if instances take amounts only, else one by one.
    fn fill(&mut self, slot: usize, limit: u32, pick: &mut Pick) {
        if !self.asks_beyond_amounts() {
            let more = self.fleet.capacity(pick.ord, pick.requested).min(limit - pick.count);
            self.take_more(slot, more, pick);
            return;
        }
        while pick.count < limit && self.obstacle(slot).is_none() {
            let Some(next) = self.take_one(slot) else {
                return;
            };
            pick.absorb(next);
        }
    }

    /// Continues with a node as long as no other is better. The scores after further instances are computed without placing them.
    fn fill_while_best(&mut self, position: u32, limit: u32, pick: &mut Pick) {
        let slot = position as usize;
        let most = self.fleet.capacity(pick.ord, pick.requested).min(limit - pick.count);
        let rival = self.ranking.best_other(position);
        let is_best = |more: &u32| Some((self.own_score_after(slot, *more).total(0), Reverse(position))) > rival;
        let more = (0..most).find(|more| !is_best(more)).unwrap_or(most);
        self.take_more(slot, more, pick);
    }

    fn take_more(&mut self, slot: usize, more: u32, pick: &mut Pick) {
        if more > 0 && self.fleet.take(pick.ord, Grant { requested: pick.requested, ..Grant::default() }, more).is_ok() {
            self.account(slot, more);
            pick.count += more;
        }
    }

    /// Whether an instance on this node changes only the score of this node, and only through its fill and its number of instances.
    fn changes_only_its_own_score(&self, ord: NodeOrd) -> bool {
        self.ranking.is_without_spreads()
            && !self.demand.distinct_hosts
            && self.demand.distinct.is_empty()
            && !self.asks_beyond_amounts()
            && !self.fleet.has_devices(ord)
    }

    fn take_one(&mut self, slot: usize) -> Option<Pick> {
        let candidate = self.demand.candidates[slot];
        let ord = candidate.ord;
        let requested = self.fleet.effective_request(ord, self.demand.requested);
        let salt = split_mix(self.demand.salt ^ split_mix(u64::from(ord.0)) ^ (u64::from(candidate.collisions) << 32));
        let usage = self.fleet.usage(ord);
        let dynamic = ports::choose_dynamic(self.fleet.node(ord), usage, &self.demand.ports, salt)?;
        let (cores, choice) = self.choose_parts(ord, usage).ok()?;
        let grant = Grant {
            requested,
            ports: self.demand.ports.fixed.iter().copied().chain(dynamic.iter().map(|port| (*port, false))).collect(),
            cores: cores.clone(),
            devices: shares(&choice, &self.demand.devices),
        };
        self.fleet.take(ord, grant, 1).ok()?;
        self.account(slot, 1);
        Some(Pick { ord, count: 1, requested, ports: dynamic, cores, devices: choice.devices, evicts: Vec::new() })
    }

    /// Chooses the cores and the devices of one instance beside `usage`.
    fn choose_parts(&self, ord: NodeOrd, usage: &Usage) -> Result<(Vec<u16>, DeviceChoice), Dimension> {
        let Demand { requested, cores, devices, .. } = &self.demand;
        cores::choose(cores, requested.cores, devices, self.fleet.class(ord), &self.fleet.node(ord).resources, usage)
    }

    /// Counts `count` more instances on a candidate.
    fn account(&mut self, slot: usize, count: u32) {
        self.demand.candidates[slot].collisions += count;
        if let Some(left) = self.limits.get_mut(&slot) {
            *left = left.saturating_sub(count);
        }
        self.used_up[slot] = self.demand.distinct_hosts;
        for axis in &mut self.demand.distinct {
            if let Some(used) = axis.used.get_mut(axis.values[slot] as usize) {
                *used += count;
            }
        }
        if let Ok(slot) = u32::try_from(slot) {
            self.ranking.place(slot, count);
        }
    }
}

/// Whether the best node for one instance is also the best for the next one, as long as it has capacity. The packing term only rises as a
/// node fills, and an affinity does not change. The other terms and conditions count against a second instance, and devices lose value
/// with each instance placed beside them, so there must be none of these.
fn stays_best(fleet: &Fleet, demand: &Demand) -> bool {
    demand.algorithm == SchedulerAlgorithm::Binpack
        && !demand.anti_affinity
        && !demand.distinct_hosts
        && demand.distinct.is_empty()
        && fleet.with_devices().is_empty()
}
