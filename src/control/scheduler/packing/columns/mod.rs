//! Caches the scores of the nodes with devices, per ask.
//!
//! The value of a node's devices is expensive to compute, but it changes only with the node, and jobs have few different requests. So
//! each request has a column of scores, and before it is used again only the nodes that changed since are scored again. What is left
//! of a node's devices after a resource request, and what that can be used for, is cached by *layout* of the free devices. All asks that
//! differ only in processor and memory share it.

mod changes;
mod layouts;

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::devices::DeviceDemand;
use super::fleet::signed;
use super::index::Best;
use super::node_fit::with_loss;
use super::score::{self, fixed};
use super::{Fleet, NodeOrd};
use changes::Changes;
use layouts::{Family, KnownOffers, Layouts};
use pannier_model::ResourceRequest;
use pannier_model::scheduler_config::SchedulerAlgorithm;
use pannier_util::random::split_mix;

#[derive(Debug, Default)]
pub struct Columns {
    by_request: HashMap<RequestKey, Column, RandomState>,
    families: Vec<Family>,
    offers: KnownOffers,
    /// By node.
    states: Vec<State>,
    /// The change up to which the states are current; `None` if no state was computed yet.
    seen: Option<u64>,
    layouts: Layouts,
    changes: Changes,
    /// By node: the number of its state, or 0 if nothing can be placed there. Nodes in the same state have the same score.
    numbers: Vec<u32>,
    /// The number of each state that a node was in, by digest.
    known: HashMap<u64, u32, RandomState>,
    /// Scores for the newest ask, by number of the state.
    memo: Vec<i32>,
    /// Epochs of the table of typical shapes and of the node classes that all of this was computed with.
    epochs: (u32, u64),
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct RequestKey {
    requested: ResourceRequest,
    /// A position in `families`.
    family: usize,
}

#[derive(Debug, Default)]
struct Column {
    /// By node; [`NO_CAPACITY`] also for nodes without devices.
    scores: Vec<i32>,
    /// Upper bound of the scores in each block of nodes.
    tops: Vec<i32>,
    /// The change up to which the scores are current; `None` if no score was computed yet.
    seen: Option<u64>,
}

/// What the score of a resource request depends on, in one cache line, so that the processor fetches it at once.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
struct State {
    layout: u32,
    cpu: i64,
    memory: i64,
    disk: i64,
    /// Current value of the node's devices.
    device_value: f64,
    /// 1 / capacity in compute and in memory.
    inverse: (f64, f64),
}

/// The state of a node that takes nothing or has no devices.
const CLOSED: State = State { layout: 0, cpu: -1, memory: -1, disk: -1, device_value: 0.0, inverse: (0.0, 0.0) };

const NO_CAPACITY: i32 = i32::MIN;

/// Marks a score that is not computed yet.
const UNKNOWN: i32 = i32::MIN + 1;

/// If there are more scores than this, all are dropped.
const MAX_SCORES: usize = 1 << 20;

/// If there are more lists of offers than this, everything is dropped.
const MAX_OFFERS: usize = 4096;

/// Number of nodes in a block.
const BLOCK: usize = 32;

/// If there are more known states per node than this, all are dropped.
const MAX_STATES: usize = 8;

impl Columns {
    /// Notes that a node with devices changed.
    pub fn touch(&mut self, ord: NodeOrd) {
        if !self.by_request.is_empty() {
            self.changes.push(ord);
        }
    }

    /// Offers every node with devices that has capacity for the request.
    pub fn best(
        &mut self,
        fleet: &Fleet,
        requested: ResourceRequest,
        devices: &DeviceDemand,
        allowed: &dyn Fn(u32) -> bool,
        found: &mut Best,
    ) {
        let size = fleet.len().max(self.layouts.len());
        let epochs = (fleet.typical().epoch(), fleet.classes().epoch());
        let is_too_much =
            self.by_request.len() * size > MAX_SCORES || self.offers.len() > MAX_OFFERS || self.known.len() > MAX_STATES * size;
        if self.epochs != epochs || is_too_much {
            *self = Self { epochs, ..Self::default() };
        }
        self.states.resize(fleet.len(), CLOSED);
        self.numbers.resize(fleet.len(), 0);
        self.refresh_states(fleet);
        let Self { by_request, families, offers, states, layouts, changes, numbers, known, memo, .. } = self;
        let offers = offers.intern(devices);
        let family = Family::position(families, devices, offers);
        let column = by_request.entry(RequestKey { requested, family }).or_default();
        let mut scorer = Scorer { fleet, requested, devices, states, layouts, family: &mut families[family] };
        match column.seen {
            Some(seen) => {
                column.resize(fleet.len());
                changes.since(seen).for_each(|ord| column.set(ord, scorer.score(ord)));
            }
            None => {
                memo.clear();
                memo.resize(known.len() + 1, UNKNOWN);
                column.fill(numbers, memo, &mut scorer);
            }
        }
        column.seen = Some(changes.now());
        column.offer(fleet, allowed, found);
    }

    fn refresh_states(&mut self, fleet: &Fleet) {
        let Self { states, layouts, changes, numbers, known, seen, .. } = self;
        let mut refresh = |ord: NodeOrd| {
            let state = state_of(fleet, ord, layouts);
            let next = u32::try_from(known.len() + 1).unwrap_or(u32::MAX);
            numbers[ord.at()] = state.map_or(0, |state| *known.entry(state.digest()).or_insert(next));
            states[ord.at()] = state.unwrap_or(CLOSED);
        };
        match *seen {
            Some(seen) => changes.since(seen).for_each(&mut refresh),
            None => fleet.with_devices().iter().copied().for_each(&mut refresh),
        }
        *seen = Some(changes.now());
    }
}

impl Column {
    fn resize(&mut self, nodes: usize) {
        self.scores.resize(nodes, NO_CAPACITY);
        self.tops.resize(nodes.div_ceil(BLOCK), NO_CAPACITY);
    }

    /// Computes all scores, once per state.
    fn fill(&mut self, numbers: &[u32], memo: &mut [i32], scorer: &mut Scorer<'_>) {
        let scores = (0..).map(NodeOrd).zip(numbers).map(|(ord, number)| {
            let known = &mut memo[*number as usize];
            if *known == UNKNOWN {
                *known = scorer.score(ord);
            }
            *known
        });
        self.scores = scores.collect();
        self.tops = self.scores.chunks(BLOCK).map(best_of).collect();
    }

    fn set(&mut self, ord: NodeOrd, score: i32) {
        self.scores[ord.at()] = score;
        let top = &mut self.tops[ord.at() / BLOCK];
        *top = score.max(*top);
    }

    fn offer(&mut self, fleet: &Fleet, allowed: &dyn Fn(u32) -> bool, found: &mut Best) {
        // The most promising block comes first, so that few others have to be searched.
        let first = (0..self.tops.len()).max_by_key(|block| self.tops[*block]);
        for block in first.into_iter().chain((0..self.tops.len()).filter(|block| Some(*block) != first)) {
            self.offer_block(block, fleet, allowed, found);
        }
    }

    fn offer_block(&mut self, block: usize, fleet: &Fleet, allowed: &dyn Fn(u32) -> bool, found: &mut Best) {
        let first = NodeOrd(u32::try_from(block * BLOCK).unwrap_or(u32::MAX));
        let top = &mut self.tops[block];
        if *top == NO_CAPACITY || found.excludes(i64::from(*top), first) {
            return;
        }
        let end = self.scores.len().min(first.at() + BLOCK);
        let scores = &self.scores[first.at()..end];
        // The bound is not lowered when a score falls, so it may be too high.
        *top = best_of(scores);
        if *top == NO_CAPACITY || found.excludes(i64::from(*top), first) {
            return;
        }
        for (ord, score) in (first.0..).map(NodeOrd).zip(scores.iter().copied()) {
            let wide = i64::from(score);
            if score != NO_CAPACITY && !found.excludes(wide, ord) && allowed(fleet.class(ord)) {
                found.offer(wide, ord);
            }
        }
    }
}

fn best_of(scores: &[i32]) -> i32 {
    scores.iter().copied().fold(NO_CAPACITY, i32::max)
}

struct Scorer<'a> {
    fleet: &'a Fleet,
    requested: ResourceRequest,
    devices: &'a DeviceDemand,
    states: &'a [State],
    layouts: &'a mut Layouts,
    /// The family of the request.
    family: &'a mut Family,
}

impl Scorer<'_> {
    fn score(&mut self, ord: NodeOrd) -> i32 {
        let State { layout, cpu, memory, disk, device_value: before, inverse } = self.states[ord.at()];
        let (requested, fleet) = (self.requested, self.fleet);
        // What stays free.
        let (cpu, memory, disk) = (cpu - signed(requested.cpu.0), memory - signed(requested.memory.0), disk - signed(requested.disk.0));
        if (cpu | memory | disk) < 0 {
            return NO_CAPACITY;
        }
        let Some(uses) = self.family.after(fleet, ord, layout, self.devices, self.layouts) else { return NO_CAPACITY };
        let fill = score::packing(SchedulerAlgorithm::Binpack, cpu as f64 * inverse.0, memory as f64 * inverse.1);
        // As in `Fleet::packing`: if nothing can be lost, only the fill counts.
        let is_plain = before == 0.0 && self.devices.is_empty();
        narrow(if is_plain { fill } else { with_loss(fill, before - fleet.typical().device_value(self.layouts.uses(uses), cpu, memory)) })
    }
}

/// Scores are between -1 and 1, in billionths, so 32 bits are enough, and twice as many are compared at once.
fn narrow(score: f64) -> i32 {
    i32::try_from(fixed(score).clamp(i64::from(UNKNOWN) + 1, i64::from(i32::MAX))).unwrap_or(NO_CAPACITY)
}

impl State {
    /// Two different states almost never have the same digest. If they do, they are only ranked alike:
    /// whether an instance fits is checked separately.
    fn digest(&self) -> u64 {
        let Self { layout, cpu, memory, disk, inverse, .. } = self;
        let parts = [u64::from(*layout), *cpu as u64, *memory as u64, *disk as u64, inverse.0.to_bits(), inverse.1.to_bits()];
        parts.into_iter().fold(0, |digest, part| split_mix(digest ^ part))
    }
}

/// `None` for a node that takes nothing or has no devices.
fn state_of(fleet: &Fleet, ord: NodeOrd, layouts: &mut Layouts) -> Option<State> {
    if !fleet.has_devices(ord) || !fleet.is_placeable(ord) || !fleet.has_capacity(ord, ResourceRequest::default()) {
        return None;
    }
    let layout = layouts.of(fleet, ord);
    let (cpu, memory, disk) = fleet.free(ord);
    let device_value = fleet.typical().device_value(layouts.uses_now(layout), cpu, memory);
    Some(State { layout, cpu, memory, disk, device_value, inverse: fleet.inverse_capacity(ord) })
}
