//! Connects virtual machines to their allocations' networks.

use super::launch::{LaunchFailure, LaunchRequest, SetUp};
use crate::alloc_network::{AllocNetworkError, AttachedNetwork};
use pannier_runtime::driver::{GuestLink, TaskContext, TaskDriver};

/// Connects the task's virtual machine. `None`: the task is no virtual machine, or it uses no interface of its own.
pub async fn connect(
    request: &LaunchRequest,
    driver: &dyn TaskDriver,
    context: &TaskContext,
    network: Option<&AttachedNetwork>,
) -> Result<Option<GuestLink>, LaunchFailure> {
    let Some(network) = network else { return Ok(None) };
    let Some(wanted) = driver.guest(context)? else { return Ok(None) };
    match request.shared.networks.connect_guest(network, request.task()?, &wanted, false).await {
        Ok(Some(guest)) => {
            request.events.send(format!("The virtual machine has the address {}", guest.address));
            Ok(Some(GuestLink { tap: guest.tap, mac: guest.mac.to_string() }))
        }
        Ok(None) => Ok(None),
        Err(error) if wanted.is_required => Err(AllocNetworkError::from(error).into()),
        Err(error) => {
            request.events.send(format!("The virtual machine has no address of its own, but QEMU's user network: {error}"));
            Ok(None)
        }
    }
}

/// Restores the DHCP server of a virtual machine that an earlier agent started. The guest needs it when it reboots.
pub async fn reconnect(request: &LaunchRequest, set_up: &SetUp) {
    let Some(network) = &set_up.network else { return };
    let connected = async {
        let task = request.task()?;
        if let Some(driver) = request.shared.runtime.driver(&task.driver)
            && let Some(wanted) = driver.guest(&request.context(set_up)?)?
        {
            request.shared.networks.connect_guest(network, task, &wanted, true).await.map_err(AllocNetworkError::from)?;
        }
        Ok::<_, LaunchFailure>(())
    };
    if let Err(LaunchFailure { problem, .. }) = connected.await {
        tracing::debug!(task = request.task, problem, "a virtual machine is not told its address any more");
    }
}
