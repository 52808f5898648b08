//! A slow reference implementation. It looks at every candidate for every instance and computes
//! every term from scratch, by the documented formulas.
//!
//! Tests compare the packing core with it, and the benchmarks measure against it in the same run. It assumes that there are enough
//! dynamic ports. It does not cover devices, which have their own tests.

use super::{Demand, Fleet, NO_VALUE, SpreadAxis, SpreadGoal};
use pannier_model::ResourceRequest;
use pannier_model::fit;
use pannier_model::scheduler_config::SchedulerAlgorithm;

pub struct Reference {
    demand: Demand,
    /// By candidate: the request of one instance, the capacity, the used part of it, and the number of instances placed there so far.
    requests: Vec<ResourceRequest>,
    available: Vec<ResourceRequest>,
    used: Vec<ResourceRequest>,
    taken: Vec<u32>,
    /// By candidate: whether one of the fixed ports is taken.
    collides: Vec<bool>,
}

impl Reference {
    pub fn new(fleet: &Fleet, demand: &Demand) -> Self {
        let available = demand.candidates.iter().map(|candidate| fleet.available(candidate.ord)).collect();
        let used = demand.candidates.iter().map(|candidate| fleet.usage(candidate.ord).requested).collect();
        let with_cores = |ord| fit::compute_of_cores(fleet.node(ord), demand.requested.cores) + demand.requested.cpu;
        let requests =
            demand.candidates.iter().map(|candidate| ResourceRequest { cpu: with_cores(candidate.ord), ..demand.requested }).collect();
        let collides = |ord| {
            let held = fleet.usage(ord);
            demand.ports.fixed.iter().any(|(port, shared)| held.ports.contains(port) || (!shared && held.shared_ports.contains_key(port)))
        };
        let collides = demand.candidates.iter().map(|candidate| collides(candidate.ord)).collect();
        Self { demand: demand.clone(), requests, available, used, taken: vec![0; demand.candidates.len()], collides }
    }

    /// The total of one more instance on a candidate; `None` if it cannot take one.
    pub fn score(&self, slot: usize) -> Option<f64> {
        let Demand { algorithm, distinct_hosts, .. } = self.demand;
        let (has, used, requested) = (self.available[slot], self.used[slot], self.requests[slot]);
        let left = |has: u64, used: u64, requested: u64| has.checked_sub(used)?.checked_sub(requested);
        let cpu = left(has.cpu.0, used.cpu.0, requested.cpu.0)?;
        let memory = left(has.memory.0, used.memory.0, requested.memory.0)?;
        left(has.disk.0, used.disk.0, requested.disk.0)?;
        left(has.cores.into(), used.cores.into(), requested.cores.into())?;
        if self.collides[slot] || (distinct_hosts && self.taken[slot] > 0) {
            return None;
        }
        for axis in &self.demand.distinct {
            if axis.values[slot] == NO_VALUE || axis.used[axis.values[slot] as usize] >= axis.limit {
                return None;
            }
        }
        let fraction = |left: u64, has: u64| if has == 0 { 0.0 } else { left as f64 / has as f64 };
        let sum = 10f64.powf(fraction(cpu, has.cpu.0)) + 10f64.powf(fraction(memory, has.memory.0));
        let mut terms = vec![match algorithm {
            SchedulerAlgorithm::Binpack => (20.0 - sum) / 18.0,
            SchedulerAlgorithm::Spread => (sum - 2.0) / 18.0,
        }];
        let candidate = &self.demand.candidates[slot];
        let collisions = candidate.collisions + self.taken[slot];
        if self.demand.anti_affinity && collisions > 0 {
            terms.push(-f64::from(collisions + 1) / f64::from(self.demand.group_count));
        }
        if candidate.affinity != 0.0 {
            terms.push(candidate.affinity);
        }
        let boost: f64 = self.demand.spreads.iter().map(|axis| boost(axis, axis.values[slot])).sum();
        // A boost that rounds to zero does not count as a term.
        if boost.abs() >= 5e-10 {
            terms.push(boost);
        }
        Some(terms.iter().sum::<f64>() / terms.len() as f64)
    }

    /// The best candidate for the next instance; a tie goes to the first.
    pub fn best(&self) -> Option<(usize, f64)> {
        let mut best: Option<(usize, f64)> = None;
        for slot in 0..self.taken.len() {
            if let Some(score) = self.score(slot)
                && best.is_none_or(|(_, most)| score > most)
            {
                best = Some((slot, score));
            }
        }
        best
    }

    /// Gives a candidate one instance.
    pub fn take(&mut self, slot: usize) {
        self.taken[slot] += 1;
        self.used[slot] = fit::add(self.used[slot], self.requests[slot]);
        self.collides[slot] = self.demand.ports.fixed.iter().any(|(_, shared)| !shared);
        for axis in &mut self.demand.distinct {
            if axis.values[slot] != NO_VALUE {
                axis.used[axis.values[slot] as usize] += 1;
            }
        }
        for axis in &mut self.demand.spreads {
            if axis.values[slot] != NO_VALUE {
                axis.used[axis.values[slot] as usize] += 1;
            }
        }
    }

    /// Places up to `count` instances. Returns how many were placed, and the sum of their scores.
    pub fn place(&mut self, count: u32) -> (u32, f64) {
        let mut sum = 0.0;
        for placed in 0..count {
            let Some((slot, score)) = self.best() else {
                return (placed, sum);
            };
            self.take(slot);
            sum += score;
        }
        (count, sum)
    }
}

/// The published table of the spread block.
fn boost(axis: &SpreadAxis, value: u32) -> f64 {
    if value == NO_VALUE {
        return -1.0;
    }
    let used = f64::from(axis.used[value as usize]);
    match &axis.goal {
        SpreadGoal::Targets { wanted, weight_share } => match wanted[value as usize] {
            Some(wanted) if wanted > 0.0 => {
                // The last wanted instance has a boost that counts as a term.
                let boost = (wanted - (used + 1.0)) / wanted * weight_share;
                if boost.abs() < 1e-9 { 1e-9 } else { boost }
            }
            _ => -1.0,
        },
        SpreadGoal::Even => {
            let occupied = || axis.used.iter().filter(|used| **used > 0).map(|used| f64::from(*used));
            let (least, most) = (occupied().fold(f64::INFINITY, f64::min), occupied().fold(0.0, f64::max));
            if most == 0.0 {
                0.0
            } else if used != least {
                (least - used) / least
            } else if least == most {
                -1.0
            } else {
                (most - least) / least
            }
        }
    }
}
