//! After a reboot, a task may be due before the driver of its card is loaded. It would then run without the card.

use std::sync::Arc;
use std::time::Duration;

use crate::fingerprint::device::detect;
use crate::task_runner::launch::LaunchRequest;
use pannier_model::device;
use pannier_util::blocking;

/// The task then starts all the same: some cards tell their UUID only after a program has opened them.
const TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the machine has the devices of a task.
pub async fn wait_for_devices(request: &LaunchRequest) {
    let shared = &request.shared;
    let arrival = async {
        for assigned in request.assignment.allocation.devices.iter().filter(|assigned| *assigned.task == *request.task) {
            if device::find(&shared.node.load().resources.devices, assigned).is_some() {
                continue;
            }
            request.events.send(format!("Waiting for the device {}: its driver does not list it yet", assigned.instance));
            loop {
                let node = Arc::clone(shared);
                if blocking::run(move || detect(&node.config)).await.is_ok_and(|groups| device::find(&groups, assigned).is_some()) {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            shared.facts_changed.notify_one();
        }
    };
    let _ = tokio::time::timeout(TIMEOUT, arrival).await;
}
