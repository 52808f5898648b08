//! Frees capacity for important work on a full fleet: less important allocations leave.
//!
//! This happens only if no node has capacity and the scheduler configuration allows it for the job's type, and only to victims whose
//! priority is at least [`MIN_PRIORITY_GAP`] lower. `victims` finds the smallest set of victims on one node. This module chooses the node
//! where
//!
//! 1. the highest priority among the victims is the lowest,
//! 2. the fewest victims leave beyond their group's `migrate.max_parallel`,
//! 3. the fewest victims leave at all,
//! 4. the least is freed without being used (in tenths of the node).
//!
//! A tie goes to the lower ordinal. The criteria are compared one after the other, because a sum of scores would trade a service's
//! interruption against a few megabytes. Nodes are examined on demand: a node that cannot be beaten is taken at once, the others
//! wait in a heap. While a plan is made, the cost of a node that it does not touch only grows, because groups come closer to their
//! limits. So the top of the heap is taken if its cost has not changed. The cost can also fall, when other and fewer victims become
//! the better choice there; this is ignored.

mod residents;
mod victims;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::StateView;
use crate::in_flight::InFlight;
use crate::packing::{NodeOrd, Packer};
use pannier_model::plan::MIN_PRIORITY_GAP;
use pannier_model::{Job, JobKey};

pub use residents::{Resident, Residents};
use victims::Need;

/// The cost of preemption on a node; smaller is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    highest: u8,
    beyond: u32,
    victims: u32,
    waste: u8,
    ord: NodeOrd,
}

/// Finds nodes and victims for the instances of one group.
pub struct Preemptor<'a> {
    residents: &'a mut Residents,
    job: JobKey,
    /// The highest priority that this job may evict.
    limit: u8,
    /// The lowest priority on the fleet: no victim costs less.
    lowest: u8,
    /// Index of the first candidate that was not examined yet.
    next: usize,
    seen: BinaryHeap<Reverse<Cost>>,
}

/// A node, and the allocations that leave it.
#[derive(Debug)]
pub struct Preemption {
    pub ord: NodeOrd,
    pub victims: Vec<Resident>,
}

/// The name of the score term for preemption.
pub const SCORE: &str = "preemption";

impl Preemption {
    /// Nomad's measure of what is lost, shown for comparison: near 1 for a small loss, lower for higher priorities.
    pub fn score(&self) -> f64 {
        let priorities = || self.victims.iter().map(|victim| f64::from(victim.priority));
        let highest = priorities().fold(0.0, f64::max);
        let net = if highest > 0.0 { highest + priorities().sum::<f64>() / highest } else { 0.0 };
        1.0 / (1.0 + (0.0048 * (net - 2048.0)).exp())
    }
}

impl<'a> Preemptor<'a> {
    /// Prepares for another packer, which has other candidates.
    pub fn start_over(&mut self) {
        self.next = 0;
        self.seen.clear();
    }

    /// Returns `None` if the job is not important enough to evict any allocation.
    pub fn new(view: &dyn StateView, in_flight: &InFlight, residents: &'a mut Residents, job: &Job) -> Option<Self> {
        let limit = job.priority.checked_sub(MIN_PRIORITY_GAP)?;
        residents.refresh(view, in_flight);
        let lowest = residents.lowest();
        (lowest <= limit).then(|| Self { residents, job: job.key.clone(), limit, lowest, next: 0, seen: BinaryHeap::new() })
    }

    /// The best node for one more instance. A caller that does not take it must not ask again.
    pub fn find(&mut self, packer: &Packer<'_>) -> Option<Preemption> {
        loop {
            while self.seen.peek().is_none_or(|Reverse(best)| !self.cannot_be_beaten(best)) && self.next < packer.candidates() {
                let ord = packer.candidate(self.next);
                self.next += 1;
                if let Some((cost, _)) = self.evaluate_node(packer, ord) {
                    self.seen.push(Reverse(cost));
                }
            }
            let Reverse(best) = self.seen.pop()?;
            let Some((cost, victims)) = self.evaluate_node(packer, best.ord) else {
                continue;
            };
            if cost != best {
                self.seen.push(Reverse(cost));
                continue;
            }
            // The node may also be the best for the next instance.
            self.seen.push(Reverse(cost));
            return Some(Preemption { ord: best.ord, victims });
        }
    }

    /// The allocations that must leave this node.
    pub fn find_on(&self, packer: &Packer<'_>, ord: NodeOrd) -> Option<Preemption> {
        let (_, victims) = self.evaluate_node(packer, ord)?;
        Some(Preemption { ord, victims })
    }

    /// Records that the victims leave.
    pub fn evict(&mut self, victims: &[Resident]) {
        for victim in victims {
            self.residents.evict(victim);
        }
    }

    fn cannot_be_beaten(&self, cost: &Cost) -> bool {
        cost.highest <= self.lowest && cost.beyond == 0 && cost.victims <= 1 && cost.waste == 0
    }

    fn evaluate_node(&self, packer: &Packer<'_>, ord: NodeOrd) -> Option<(Cost, Vec<Resident>)> {
        if !packer.is_open(ord) {
            return None;
        }
        let fleet = packer.fleet();
        let node = fleet.node(ord);
        let yields = |resident: &&Resident| resident.priority <= self.limit && resident.alloc.job.key != self.job;
        let candidates: Vec<&Resident> =
            self.residents.on(ord).take_while(|resident| resident.priority <= self.limit).filter(yields).collect();
        let shortage = |usage: &_| packer.shortage(ord, usage);
        let need = Need {
            node,
            available: fleet.available(ord),
            requested: packer.request_on(ord),
            shortage: packer.asks_beyond_amounts().then_some(&shortage),
        };
        let victims = victims::choose(&need, fleet.usage(ord), &candidates, self.residents)?;
        let mut beyond = 0;
        for (at, victim) in victims.iter().enumerate() {
            beyond += u32::from(victims::is_beyond(victim, &victims[..at], self.residents));
        }
        let cost = Cost {
            highest: victims.iter().map(|victim| victim.priority).max().unwrap_or_default(),
            beyond,
            victims: u32::try_from(victims.len()).unwrap_or(u32::MAX),
            waste: waste(&need, fleet.usage(ord).requested, &victims),
            ord,
        };
        Some((cost, victims.into_iter().cloned().collect()))
    }
}

/// Whether the job is allowed to evict the allocations of one of the `others`.
pub fn may_evict_any<'a>(view: &dyn StateView, job: &JobKey, others: impl Iterator<Item = &'a JobKey>) -> bool {
    let Some(job) = view.job(job).filter(|job| view.config().preempts(job.job_type)) else { return false };
    let Some(limit) = job.priority.checked_sub(MIN_PRIORITY_GAP) else { return false };
    others.filter_map(|other| view.job(other)).any(|other| other.priority <= limit)
}

/// How much of what the victims free stays unused, in tenths of the node: the larger value of compute and memory.
fn waste(need: &Need<'_>, used: pannier_model::ResourceRequest, victims: &[&Resident]) -> u8 {
    let freed =
        victims.iter().fold(pannier_model::ResourceRequest::default(), |sum, victim| pannier_model::fit::add(sum, victim.alloc.requested));
    let tenths = |available: u64, used: u64, freed: u64, requested: u64| {
        let left = (available + freed).saturating_sub(used + requested).min(freed);
        left.saturating_mul(10) / available.max(1)
    };
    let cpu = tenths(need.available.cpu.0, used.cpu.0, freed.cpu.0, need.requested.cpu.0);
    let memory = tenths(need.available.memory.0, used.memory.0, freed.memory.0, need.requested.memory.0);
    u8::try_from(cpu.max(memory)).unwrap_or(u8::MAX)
}
