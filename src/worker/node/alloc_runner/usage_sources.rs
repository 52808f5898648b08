//! Where the usage of an allocation can be read. It is part of the runner's view, so a measurement does not wake the runner.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use super::tasks::{TaskSlot, Tasks};
use pannier_model::{MebiBytes, Text};
use pannier_network::Mode;
use pannier_runtime::driver::TaskHandle;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct UsageSources {
    pub tasks: Vec<RunningTask>,
    /// The addresses of its networks at the node's bridge.
    pub bridge_addresses: Vec<Ipv4Addr>,
    /// The size of its directories at the last measurement.
    pub disk: Option<MebiBytes>,
}

#[derive(Clone)]
pub struct RunningTask {
    pub name: Text,
    pub handle: Arc<dyn TaskHandle>,
}

impl UsageSources {
    pub(super) fn of(tasks: &Tasks, disk: Option<MebiBytes>) -> Self {
        let mut sources = Self { disk, ..Self::default() };
        for (name, slot) in &tasks.slots {
            let Some(handle) = &slot.handle else { continue };
            sources.tasks.push(RunningTask { name: name.clone(), handle: Arc::clone(handle) });
            if let Some(address) = bridge_address(slot).filter(|address| !sources.bridge_addresses.contains(address)) {
                sources.bridge_addresses.push(address);
            }
        }
        sources
    }
}

fn bridge_address(slot: &TaskSlot) -> Option<Ipv4Addr> {
    let network = slot.environment.as_ref()?.network.as_ref()?;
    match (&network.plan.request.mode, network.made.interface.as_ref()?.address) {
        (Mode::Bridge, IpAddr::V4(address)) => Some(address),
        _ => None,
    }
}

impl PartialEq for RunningTask {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.handle, &other.handle)
    }
}

impl fmt::Debug for RunningTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
