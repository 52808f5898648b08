//! What is left of a node's devices after a resource request, and what that can be used for.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;
use std::sync::Arc;

use crate::packing::device_value::{IdleDevices, Use};
use crate::packing::devices::{ClassOffers, DeviceDemand, DeviceNeed};
use crate::packing::node_fit::shares;
use crate::packing::{Fleet, NodeOrd};
use pannier_model::device::{DevicePosition, DeviceShare};

/// Interned device states of nodes. Nodes have the same layout if they are of one class and their device groups have the
/// same shares free, no matter on which device.
#[derive(Debug, Default)]
pub struct Layouts {
    /// Layouts by class (in two parts) and the free share of each device.
    known: HashMap<Vec<u16>, u32, RandomState>,
    /// The key of the current lookup; a field so that its memory is reused.
    key: Vec<u16>,
    /// The uses of each layout, as a position in `uses`.
    of_layout: Vec<u32>,
    known_uses: HashMap<Vec<IdleDevices>, u32, RandomState>,
    /// Where the uses of each entry are in `rows`, which holds all of them.
    uses: Vec<Range<usize>>,
    rows: Vec<Use>,
}

/// Asks for the same devices.
#[derive(Debug)]
pub struct Family {
    needs: Vec<DeviceNeed>,
    offers: u32,
    /// By class: whether its nodes have suitable devices.
    may_do: Vec<bool>,
    /// By layout: the uses of what is left after the request, [`TOO_FEW`] or [`UNKNOWN`]. An enum would be
    /// twice as large, and the access is random.
    after: Vec<u32>,
}

const UNKNOWN: u32 = u32::MAX;
const TOO_FEW: u32 = u32::MAX - 1;

/// Gives equal offers the same ordinal. Offers are long lists, but nearly always in one of a few `Arc`s, so they are remembered by
/// address. The `Arc`s are kept, so that no address is reused.
#[derive(Debug, Default)]
pub struct KnownOffers {
    by_address: HashMap<usize, (u32, Arc<Vec<ClassOffers>>), RandomState>,
    different: Vec<Arc<Vec<ClassOffers>>>,
}

/// Marks an unhealthy device. No device has that much free.
const UNHEALTHY: u16 = u16::MAX;

impl Layouts {
    /// The current layout of a node.
    pub fn of(&mut self, fleet: &Fleet, ord: NodeOrd) -> u32 {
        let held = &fleet.usage(ord).devices;
        let class = fleet.class(ord);
        let parts = [(class >> 16) as u16, class as u16];
        self.key.clear();
        self.key.extend(parts);
        let free = &mut self.key;
        for group in &fleet.node(ord).resources.devices {
            let first = free.len();
            for (at, instance) in (first..).zip(&group.instances) {
                let position = DevicePosition(u16::try_from(at - parts.len()).unwrap_or(u16::MAX));
                free.push(if instance.healthy { DeviceShare::WHOLE.saturating_sub(held.taken(position)).0 } else { UNHEALTHY });
            }
            free[first..].sort_unstable();
        }
        if let Some(layout) = self.known.get(&self.key[..]) {
            return *layout;
        }
        let uses = self.uses_of(fleet, fleet.idle_devices(ord, &[]));
        self.of_layout.push(uses);
        let layout = ordinal(self.of_layout.len() - 1);
        self.known.insert(self.key.clone(), layout);
        layout
    }

    pub fn len(&self) -> usize {
        self.of_layout.len()
    }

    /// What the free devices of a layout can be used for.
    pub fn uses_now(&self, layout: u32) -> &[Use] {
        self.uses(self.of_layout[layout as usize])
    }

    pub fn uses(&self, uses: u32) -> &[Use] {
        &self.rows[self.uses[uses as usize].clone()]
    }

    fn uses_of(&mut self, fleet: &Fleet, idle: Vec<IdleDevices>) -> u32 {
        if let Some(uses) = self.known_uses.get(&idle) {
            return *uses;
        }
        let first = self.rows.len();
        fleet.typical().append_uses(&idle, &mut self.rows);
        self.uses.push(first..self.rows.len());
        let uses = ordinal(self.uses.len() - 1);
        self.known_uses.insert(idle, uses);
        uses
    }
}

impl Family {
    /// The position of the family that asks for these devices; adds it if there is none.
    pub fn position(families: &mut Vec<Self>, devices: &DeviceDemand, offers: u32) -> usize {
        let is_same = |family: &Self| family.offers == offers && family.needs == devices.needs;
        families.iter().position(is_same).unwrap_or_else(|| {
            let may_do = devices.offers.iter().map(|offers| offers.iter().all(|of_need| !of_need.is_empty())).collect();
            families.push(Self { needs: devices.needs.clone(), offers, may_do, after: Vec::new() });
            families.len() - 1
        })
    }

    /// The uses of what a node of this layout has left after the request; `None` if it has too few devices.
    pub fn after(&mut self, fleet: &Fleet, ord: NodeOrd, layout: u32, devices: &DeviceDemand, layouts: &mut Layouts) -> Option<u32> {
        let at = layout as usize;
        if devices.is_empty() {
            return Some(layouts.of_layout[at]);
        }
        if !self.may_do.get(fleet.class(ord) as usize).is_some_and(|may| *may) {
            return None;
        }
        if at >= self.after.len() {
            self.after.resize(layouts.of_layout.len(), UNKNOWN);
        }
        if self.after[at] == UNKNOWN {
            self.after[at] = fleet.choose_devices(ord, devices).map_or(TOO_FEW, |choice| {
                let idle = fleet.idle_devices(ord, &shares(&choice, devices));
                layouts.uses_of(fleet, idle)
            });
        }
        Some(self.after[at]).filter(|uses| *uses != TOO_FEW)
    }
}

impl KnownOffers {
    pub fn len(&self) -> usize {
        self.by_address.len()
    }

    pub fn intern(&mut self, devices: &DeviceDemand) -> u32 {
        if devices.is_empty() {
            return u32::MAX;
        }
        let address = Arc::as_ptr(&devices.offers) as usize;
        if let Some((known, _)) = self.by_address.get(&address) {
            return *known;
        }
        let position = self.different.iter().position(|offers| *offers == devices.offers).unwrap_or_else(|| {
            self.different.push(Arc::clone(&devices.offers));
            self.different.len() - 1
        });
        self.by_address.insert(address, (ordinal(position), Arc::clone(&devices.offers)));
        ordinal(position)
    }
}

fn ordinal(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}
