//! Waits until the ingress has no more requests in flight to an allocation whose tasks are about to stop (see `rpc::ingress`). The state
//! machine of each task limits this wait to `drain_timeout`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::handle::{AllocMessage, TaskReport};
use super::runner::AllocRunner;
use pannier_model::{AllocId, NodeId};
use pannier_rpc::{LinkError, NodeLink};

/// The stop continues when the servers have not answered for this long. It is longer than an election.
const SILENCE_LIMIT: Duration = Duration::from_secs(8);

/// The stop continues when the servers have not stored the withdrawal after this long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

const RETRY: Duration = Duration::from_millis(250);

impl AllocRunner {
    /// Starts the wait for each task that has begun to drain. The report that withdraws its services must be queued already.
    pub(super) fn start_drains(&mut self) {
        let (allocation, is_withdrawn) = (self.id(), self.assignment.allocation.is_server_terminal());
        for (name, slot) in self.tasks.slots.iter_mut().filter(|(_, slot)| slot.machine.is_draining() && !slot.awaits_drain) {
            slot.awaits_drain = true;
            let (task, start, sender, shared) = (name.clone(), slot.start, self.sender.clone(), Arc::clone(&self.shared));
            slot.templates.spawn(async move {
                if !is_withdrawn {
                    let _ = timeout(REPORT_TIMEOUT, shared.reports.confirmed(allocation)).await;
                }
                let node = shared.node.load().id;
                wait_until_drained(&*shared.link, node, allocation).await;
                let _ = sender.send(AllocMessage::Task { task, start, report: TaskReport::Drained });
            });
        }
    }
}

async fn wait_until_drained(link: &dyn NodeLink, node: NodeId, allocation: AllocId) {
    let mut answered_at = Instant::now();
    loop {
        match link.is_drained(node, allocation).await {
            // Servers of earlier releases refuse the request: there is no ingress.
            Ok(true) | Err(LinkError::Refused(_)) => return,
            Ok(false) => answered_at = Instant::now(),
            Err(error) if answered_at.elapsed() >= SILENCE_LIMIT => {
                return tracing::warn!(alloc = %allocation, %error, "stopping without knowing whether the ingress still has requests in flight");
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}
