//! How well an instance fits on a node: the `binpack` term of its score.
//!
//! There is one default policy for all workloads. Without devices it is Google's best fit v3 as Nomad uses it
//! ([`super::score::packing`]). On a node with free devices it is the loss of their value ([`super::device_value`]), as a number below
//! zero: work that needs no devices goes to nodes without any, and among nodes with devices the smallest loss decides. Instances of a batch
//! job are not kept apart (`job-anti-affinity`), because they do not stand in for each other.

use super::device_value::IdleDevices;
use super::devices::{DeviceChoice, DeviceDemand};
use super::score;
use super::{Fleet, NodeOrd};
use pannier_model::ResourceRequest;
use pannier_model::device::{DevicePosition, DeviceShare};
use pannier_model::scheduler_config::SchedulerAlgorithm;

/// Weight of a node's fill, which decides between nodes with the same loss of devices.
const FILL_WEIGHT: f64 = 1e-6;

impl Fleet {
    /// The packing term for one instance with this effective ask, -1..=1. `device_value` is the current value of the node's devices, and
    /// `choice` has the devices that the instance would get.
    pub fn packing(
        &self,
        ord: NodeOrd,
        requested: ResourceRequest,
        devices: &DeviceDemand,
        choice: Option<&DeviceChoice>,
        device_value: f64,
        algorithm: SchedulerAlgorithm,
    ) -> f64 {
        let (cpu, memory) = self.free_fractions(ord, requested);
        let fill = score::packing(algorithm, cpu, memory);
        if algorithm == SchedulerAlgorithm::Spread || (device_value == 0.0 && devices.is_empty()) {
            return fill;
        }
        let taken = choice.map(|choice| shares(choice, devices)).unwrap_or_default();
        with_loss(fill, device_value - self.device_value(ord, requested, &taken))
    }

    /// The current value of a node's free devices; zero without any.
    pub fn current_device_value(&self, ord: NodeOrd) -> f64 {
        if self.has_devices(ord) { self.device_value(ord, ResourceRequest::default(), &[]) } else { 0.0 }
    }

    pub fn choose_devices(&self, ord: NodeOrd, devices: &DeviceDemand) -> Option<DeviceChoice> {
        devices.choose(self.class(ord), &self.node(ord).resources.devices, &self.usage(ord).devices)
    }

    /// The value of a node's free devices after `requested` and `taken` are taken from it.
    fn device_value(&self, ord: NodeOrd, requested: ResourceRequest, taken: &[(DevicePosition, DeviceShare)]) -> f64 {
        let (cpu, memory) = self.free_beside(ord, requested);
        let typical = self.typical();
        let mut uses = Vec::new();
        typical.append_uses(&self.idle_devices(ord, taken), &mut uses);
        typical.device_value(&uses, cpu, memory)
    }

    /// A node's free devices by kind, after `taken` are taken as well.
    pub fn idle_devices(&self, ord: NodeOrd, taken: &[(DevicePosition, DeviceShare)]) -> Vec<IdleDevices> {
        let held = &self.usage(ord).devices;
        let mut idle: Vec<IdleDevices> = Vec::with_capacity(1);
        for (position, kind) in (0u16..).zip(self.devices_on(ord)) {
            let Some(kind) = *kind else {
                continue;
            };
            let position = DevicePosition(position);
            let more = taken.iter().filter(|(taken, _)| *taken == position).map(|(_, share)| share.0).sum();
            let free = DeviceShare::WHOLE.saturating_sub(held.taken(position)).saturating_sub(DeviceShare(more)).0;
            match idle.iter_mut().find(|idle| idle.kind == kind) {
                Some(idle) => idle.add(free),
                None => {
                    let mut first = IdleDevices::new(kind);
                    first.add(free);
                    idle.push(first);
                }
            }
        }
        idle
    }
}

/// The packing term of a node with this fill and this loss of value.
pub fn with_loss(fill: f64, loss: f64) -> f64 {
    FILL_WEIGHT * fill - loss / (1.0 + loss)
}

/// The share that a choice takes of each device.
pub fn shares(choice: &DeviceChoice, devices: &DeviceDemand) -> Vec<(DevicePosition, DeviceShare)> {
    choice.devices.iter().map(|(need, position)| (*position, devices.needs[*need].share)).collect()
}
