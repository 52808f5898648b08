//! Finds better places for the running instances of service jobs (`cluster rebalance`).
//!
//! The search moves one instance at a time in a copy of the cluster, until no move is an improvement. Each move lowers a measure of the
//! whole layout, so the search ends. It depends only on the layout, so a second search finds nothing.

mod layout;
mod pins;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use self::layout::{Layout, Place};
use crate::StateView;
use crate::packing::NodeOrd;
use pannier_model::rebalance::{Gain, Move, Rebalance, Skip, Stage};

/// The run is one stored object, which is written for each step.
const MAX_MOVES: usize = 500;
const MAX_PINNED: usize = 100;

/// The number of nodes and instances that one search looks at: a few seconds.
const MAX_EFFORT: usize = 50_000_000;

/// A move for load alone must be worth a restart: the target must afterwards be emptier than the source was by this share.
const MIN_LOAD_GAIN: f64 = 0.05;

/// The moves and the groups that cannot move. The times of the result are not set.
pub fn plan_rebalance(view: &dyn StateView, packs: bool) -> Rebalance {
    plan(view, packs, false)
}

/// Like [`plan_rebalance`], but groups with one instance stay.
pub fn plan_rebalance_keeping_single(view: &dyn StateView, packs: bool) -> Rebalance {
    plan(view, packs, true)
}

fn plan(view: &dyn StateView, packs: bool, keeps_single: bool) -> Rebalance {
    let mut layout = Layout::new(view);
    layout.pin_incomplete_groups();
    if keeps_single {
        layout.pin_single_instances();
    }
    let is_complete = if packs { pack(&mut layout) } else { even_out(&mut layout) };
    layout.shorten_chains();
    let node = |ord| layout.fleet().node(ord).id;
    let moves = layout.moved.iter().map(|at| &layout.instances[*at]).filter(|instance| instance.at != instance.home).map(|instance| Move {
        alloc: instance.row.id,
        job: instance.row.job.key.clone(),
        group: instance.row.group.clone(),
        index: instance.row.index,
        source: node(instance.home),
        target: node(instance.at),
        gain: instance.gain,
        stage: Stage::Waiting,
        download_error: Default::default(),
    });
    Rebalance {
        packs,
        moves: moves.collect(),
        pinned: layout.pinned().take(MAX_PINNED).collect(),
        is_partial: !is_complete,
        ..Rebalance::default()
    }
}

/// Checks planned moves against the present state, right before they start.
pub struct MoveCheck<'a>(Layout<'a>);

impl<'a> MoveCheck<'a> {
    pub fn new(view: &'a dyn StateView) -> Self {
        Self(Layout::new(view))
    }

    /// Takes the place on the target, so that later calls do not count on it.
    pub fn reserve(&mut self, planned: &Move) -> Result<(), Skip> {
        let layout = &mut self.0;
        let residents = layout.fleet().ord(planned.source).map_or(&[][..], |source| layout.residents[source.at()].as_slice());
        let found = residents.iter().copied().find(|at| layout.instances[*at].row.id == planned.alloc && layout.is_movable(*at));
        let instance = found.ok_or(Skip::Outdated)?;
        let (_, places) = layout.places(instance).ok_or(Skip::Outdated)?;
        let place = places.iter().find(|place| layout.fleet().node(place.ord).id == planned.target).ok_or(Skip::NoRoom)?;
        layout.occupy(instance, place.ord);
        Ok(())
    }
}

/// Why `to` is better than `from`, if it is.
fn gain(from: &Place, to: &Place) -> Option<Gain> {
    if to.spread != from.spread {
        return (to.spread < from.spread).then_some(Gain::Spread);
    }
    if to.cost() != from.cost() {
        return (to.cost() < from.cost()).then_some(if to.affinity > from.affinity { Gain::Affinity } else { Gain::Apart });
    }
    (to.load + MIN_LOAD_GAIN <= from.load).then_some(Gain::Load)
}

/// Always moves from the fullest node that has an instance with a better place. Returns `false` if a limit has ended the search.
fn even_out(layout: &mut Layout<'_>) -> bool {
    loop {
        let mut nodes = layout.used_nodes();
        let mut has_moved = false;
        // Instances of one group on one node have the same choices.
        let mut settled = BTreeSet::new();
        while let Some(fullest) = (0..nodes.len()).max_by(|one, other| layout.load(nodes[*one]).total_cmp(&layout.load(nodes[*other]))) {
            let node = nodes[fullest];
            layout.effort += nodes.len();
            let mut found = None;
            for instance in layout.largest_first(node) {
                if layout.effort > MAX_EFFORT {
                    return false;
                }
                let kind = (node, layout.instances[instance].group);
                if layout.is_movable(instance) && !settled.contains(&kind) {
                    found = better_place(layout, instance).map(|(target, gain)| (instance, target, gain));
                    if found.is_some() {
                        break;
                    }
                    settled.insert(kind);
                }
            }
            match found {
                Some(_) if layout.moved.len() >= MAX_MOVES => return false,
                Some((instance, target, gain)) => {
                    layout.shift(instance, target, gain);
                    has_moved = true;
                }
                None => drop(nodes.swap_remove(fullest)),
            }
        }
        if !has_moved {
            return true;
        }
    }
}

fn better_place(layout: &mut Layout<'_>, instance: usize) -> Option<(NodeOrd, Gain)> {
    let (here, places) = layout.places(instance)?;
    let best = places
        .iter()
        .min_by(|one, other| (one.spread, one.cost()).cmp(&(other.spread, other.cost())).then(one.load.total_cmp(&other.load)))?;
    Some((best.ord, gain(&here, best)?))
}

/// Empties nodes, the emptiest first. An instance moves only if all others of its node can, and never to an empty node.
fn pack(layout: &mut Layout<'_>) -> bool {
    loop {
        let mut nodes = layout.used_nodes();
        let mut has_moved = false;
        while let Some(emptiest) = (0..nodes.len()).min_by(|one, other| layout.load(nodes[*one]).total_cmp(&layout.load(nodes[*other]))) {
            let node = nodes.remove(emptiest);
            layout.effort += nodes.len();
            let instances = layout.largest_first(node);
            if layout.has_batch_work[node.at()] || !instances.iter().all(|instance| layout.is_movable(*instance)) {
                continue;
            }
            if layout.effort > MAX_EFFORT || (!layout.moved.is_empty() && layout.moved.len() + instances.len() > MAX_MOVES) {
                return false;
            }
            has_moved |= empty(layout, node, &instances);
        }
        if !has_moved {
            return true;
        }
    }
}

/// Moves all of the instances, or none.
fn empty(layout: &mut Layout<'_>, node: NodeOrd, instances: &[usize]) -> bool {
    let moved_before = layout.moved.len();
    for (done, instance) in instances.iter().enumerate() {
        let target = layout.places(*instance).and_then(|(here, mut places)| {
            places.retain(|place| layout.is_used(place.ord) && place.spread <= here.spread && place.affinity >= here.affinity);
            places.into_iter().min_by(|one, other| one.crowding.cmp(&other.crowding).then(other.load.total_cmp(&one.load)))
        });
        let Some(target) = target else {
            instances[..done].iter().for_each(|instance| layout.shift(*instance, node, Gain::EmptiesNode));
            layout.moved.truncate(moved_before);
            return false;
        };
        layout.shift(*instance, target.ord, Gain::EmptiesNode);
    }
    true
}
