//! What keeps a node from taking another instance.

use super::Packer;
use crate::packing::{NodeOrd, ports};
use pannier_model::Allocation;
use pannier_model::device::DeviceUsage;
use pannier_model::fit::{self, Dimension, Usage};

/// Why a candidate cannot take another instance now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Exhausted(Dimension),
    NoDynamicPort,
    /// The node already has its one instance.
    DistinctHosts,
    /// The value on this axis (an index into `Demand::distinct`) is used up.
    DistinctProperty(usize),
    /// The room is held for a job ahead in the queue.
    Reserved,
}

impl Packer<'_> {
    pub(super) fn has_capacity(&self, slot: usize) -> bool {
        let ord = self.demand.candidates[slot].ord;
        self.fleet.has_capacity(ord, self.fleet.effective_request(ord, self.demand.requested))
    }

    fn is_reserved(&self, slot: usize) -> bool {
        self.limits.get(&slot) == Some(&0)
    }

    /// Whether a node is a candidate that only a lack of resources can keep from taking another instance.
    pub fn is_open(&self, ord: NodeOrd) -> bool {
        self.slot(ord)
            .is_some_and(|slot| !self.used_up[slot] && !self.is_reserved(slot) && self.demand.distinct.iter().all(|axis| axis.admits(slot)))
    }

    /// Whether an instance keeps others of the group off its node.
    pub fn is_alone_on_its_node(&self) -> bool {
        self.demand.distinct_hosts || self.demand.ports.fixed.iter().any(|(_, shared)| !shared)
    }

    /// How many instances, up to `most`, a node has devices for beside `usage`.
    pub fn most_by_devices(&self, ord: NodeOrd, usage: &DeviceUsage, most: u32) -> u32 {
        if self.demand.devices.is_empty() {
            return most;
        }
        // The limit bounds the work for absurd numbers. A device has no more than a thousand shares.
        let mut held = usage.clone();
        let mut instances = 0;
        while instances < most.min(1_000)
            && let Some(choice) = self.demand.devices.choose(self.fleet.class(ord), &self.fleet.node(ord).resources.devices, &held)
        {
            for (need, position) in choice.devices {
                held.add(position, self.demand.devices.needs[need].share);
            }
            instances += 1;
        }
        instances
    }

    /// Whether ports, core ids or devices are asked for.
    pub fn asks_beyond_amounts(&self) -> bool {
        !self.demand.ports.is_empty() || self.demand.requested.cores > 0 || !self.demand.devices.is_empty()
    }

    /// What keeps a candidate from taking another instance, if anything does.
    pub fn obstacle(&self, slot: usize) -> Option<Obstacle> {
        if self.used_up[slot] {
            return Some(Obstacle::DistinctHosts);
        }
        if let Some(axis) = self.demand.distinct.iter().position(|axis| !axis.admits(slot)) {
            return Some(Obstacle::DistinctProperty(axis));
        }
        let ord = self.demand.candidates[slot].ord;
        if !self.has_capacity(slot) {
            return self.fleet.first_exhausted(ord, self.fleet.effective_request(ord, self.demand.requested)).map(Obstacle::Exhausted);
        }
        let shortage = if self.asks_beyond_amounts() { self.shortage(ord, self.fleet.usage(ord)) } else { None };
        shortage.or_else(|| self.is_reserved(slot).then_some(Obstacle::Reserved))
    }

    /// Whether another instance would fit on this node after `leaving` has ended. Does not check
    /// `distinct_hosts` and `distinct_property`.
    pub fn fits_without(&self, ord: NodeOrd, leaving: &Allocation) -> bool {
        let node = self.fleet.node(ord);
        let mut usage = self.fleet.usage(ord).clone();
        usage.remove_beside_reserved(node, leaving);
        self.shortage(ord, &usage).is_none()
    }

    /// What a node lacks for one instance beside `usage`.
    pub fn shortage(&self, ord: NodeOrd, usage: &Usage) -> Option<Obstacle> {
        let requested = self.fleet.effective_request(ord, self.demand.requested);
        let amount = fit::first_exhausted(self.fleet.available(ord), usage.requested, requested).map(Obstacle::Exhausted);
        amount.or_else(|| self.shortage_beyond_amounts(ord, usage))
    }

    /// Like [`Self::shortage`], but only for ports, core ids and devices.
    pub fn shortage_beyond_amounts(&self, ord: NodeOrd, usage: &Usage) -> Option<Obstacle> {
        if let Some(port) = ports::first_collision(usage, &self.demand.ports) {
            return Some(Obstacle::Exhausted(Dimension::Port(port)));
        }
        if ports::choose_dynamic(self.fleet.node(ord), usage, &self.demand.ports, 0).is_none() {
            return Some(Obstacle::NoDynamicPort);
        }
        self.choose_parts(ord, usage).err().map(Obstacle::Exhausted)
    }

    /// Every candidate with what keeps it from taking another instance now.
    pub fn obstacles(&self) -> impl Iterator<Item = (NodeOrd, Obstacle)> {
        (0..self.demand.candidates.len()).filter_map(|slot| Some((self.demand.candidates[slot].ord, self.obstacle(slot)?)))
    }
}
