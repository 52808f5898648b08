//! Waits for a reason to end the agent, and stops its parts in order.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use tracing::{info, warn};

use super::{End, Parts, full_disk};
use crate::AgentError;
use crate::cluster;
use crate::cluster::clone_check::{CloneCheck, addresses_of};
use crate::configuration::config::AgentConfig;
use crate::lifecycle::service_manager;
use crate::lifecycle::signals::StopSignal;
use crate::network::address_change::AddressWatch;
use crate::upgrade::Upgrade;
use pannier_node::NodeHandle;
use pannier_raft::Raft;
use pannier_rpc::NodeLink;

/// Must be longer than the time that the API gives to running requests.
const DRAIN: Duration = Duration::from_secs(8);

impl Parts {
    pub async fn run(
        mut self,
        config: &AgentConfig,
        stop_signal: StopSignal,
        upgrade: &Upgrade,
        addresses: Option<AddressWatch>,
    ) -> Result<End, AgentError> {
        self.tasks.spawn(service_manager::announce(is_ready(self.node.clone(), self.raft.clone())));
        self.tasks.spawn(pannier_util::heap::release_when_quiet());
        let raft = self.raft.clone();
        let consensus_ended = async {
            let Some(raft) = &raft else { return std::future::pending().await };
            let reason = raft.fatal().await;
            match &config.data_dir {
                // A program that is on trial has to fail, so that the earlier one returns.
                Some(data_dir) if raft.is_out_of_space() && !config.dev && !upgrade.is_unconfirmed() => {
                    Box::pin(full_disk::wait_for_space(raft, data_dir, &reason)).await;
                    Ok(End::Restarted)
                }
                _ => Err(AgentError::ConsensusStopped(reason)),
            }
        };
        let node = self.node.clone();
        let ready = is_ready(node.clone(), raft.clone());
        let allow_new_formats = || {
            if let Some(node) = node {
                node.confirm_upgrade();
            }
            if let Some(raft) = &raft {
                raft.confirm_upgrade();
            }
        };
        self.tasks.spawn(crate::lifecycle::idle::release_program_pages());
        let trial = upgrade.trial(ready, allow_new_formats);
        let cloned = Box::pin(refuse_if_cloned(self.clone_check.clone().zip(self.link.clone()), self.node.clone()));
        let revocable = self.revocation.clone().zip(self.node.clone());
        let revoked = OptionFuture::from(revocable.map(|(revocation, node)| Box::pin(revocation.learnt(node))));
        let readdressed = OptionFuture::from(addresses.map(|watch| Box::pin(watch.changed(self.advertised, self.node.clone(), upgrade))));
        let mut outcome = tokio::select! {
            biased;
            end = consensus_ended => end,
            // If one part ends, the whole agent stops: an agent that still answers but no longer schedules would be worse.
            Some(ended) = self.tasks.join_next() => Err(AgentError::System(format!("a part of the agent ended: {ended:?}"))),
            Some(ended) = self.serving.join_next() => Err(AgentError::System(format!("the HTTP API ended: {ended:?}"))),
            name = stop_signal.received() => {
                info!(signal = name, "stopping");
                Ok(End::Stopped)
            }
            () = upgrade.replaced() => Ok(End::Replaced),
            Some(()) = readdressed => Ok(End::Restarted),
            refusal = cloned => Err(refusal),
            Some(refusal) = revoked => Err(refusal),
            problem = trial => Err(problem),
        };
        let goes_on = matches!(outcome, Ok(End::Replaced | End::Restarted)) || (outcome.is_err() && upgrade.is_unconfirmed());
        // After `STOPPING=1` the service manager expects the process to exit.
        service_manager::notify(if goes_on { "STATUS=starting another program" } else { "STOPPING=1" });
        let is_refused = matches!(outcome, Err(AgentError::Cloned | AgentError::Revoked));
        // The tasks of a temporary data directory could not be found again after it is deleted.
        let kill_tasks = config.data_dir.is_none() || stop_signal.ends_tasks() || is_refused;
        let may_halt = !kill_tasks && matches!(outcome, Ok(End::Stopped));
        // Otherwise the proxy keeps its connections, and the next agent adopts it.
        let ending_ingress = self.ingress.clone().filter(|_| kill_tasks || config.dev);
        let orderly = async {
            if let Some(history) = &self.history {
                history.stored.save();
            }
            let halts = may_halt && service_manager::is_system_stopping().await;
            match &self.node {
                Some(node) if halts => {
                    info!("the machine is shutting down: stopping its tasks; they start again with the machine");
                    service_manager::extend_timeout_during(Box::pin(node.halt())).await;
                }
                Some(node) if is_refused => Box::pin(node.abandon()).await,
                Some(node) if kill_tasks => service_manager::extend_timeout_during(Box::pin(node.shutdown(true))).await,
                Some(node) if may_halt => Box::pin(node.stop()).await,
                Some(node) => Box::pin(node.shutdown(false)).await,
                None => {}
            }
            // The drains are over, so none of them has to find the new leader.
            if halts && let Some(raft) = &raft {
                cluster::handover::hand_over_leadership(raft).await;
            }
            if let Some(ingress) = &ending_ingress {
                ingress.stop().await;
            }
            if kill_tasks {
                if let Some(node) = &self.node {
                    node.leave_network().await;
                    // `uninstall` and the removal of a package send this signal.
                    if stop_signal.ends_tasks() {
                        node.remove_bridge().await;
                    }
                }
                self.runtime.remove_groups();
            }
            self.stopping.send_replace(true);
            let _ = tokio::time::timeout(DRAIN, async { while self.serving.join_next().await.is_some() {} }).await;
            self.tasks.shutdown().await;
            if let Some(raft) = &raft {
                raft.shutdown().await;
            }
        };
        tokio::select! {
            () = orderly => {}
            name = stop_signal.received() => {
                warn!(signal = name, "a second signal: stopping at once");
                outcome = outcome.map(|_| End::Stopped);
                if let Some(ingress) = &ending_ingress {
                    ingress.stop().await;
                }
                if kill_tasks {
                    if let Some(node) = &self.node {
                        node.kill().await;
                        node.leave_network().await;
                    }
                    self.runtime.remove_groups();
                    // Nothing may write to the directory while it is deleted.
                    self.tasks.shutdown().await;
                    if let Some(raft) = &raft {
                        raft.shutdown().await;
                    }
                }
            }
        }
        if let (Err(AgentError::Revoked), Some(revocation)) = (&outcome, &self.revocation) {
            Box::pin(revocation.erase()).await;
        }
        outcome
    }
}

/// Resolves when it turns out that another machine runs with this one's identity.
async fn refuse_if_cloned(member: Option<(Arc<CloneCheck>, Arc<dyn NodeLink>)>, node: Option<Arc<NodeHandle>>) -> AgentError {
    let Some((check, link)) = member else { return std::future::pending().await };
    tokio::select! {
        () = check.found_server() => {}
        Some(()) = OptionFuture::from(node.as_ref().map(|node| node.found_cloned())) => {}
    }
    check.refuse(&addresses_of(&link.relay_servers())).await
}

/// Resolves when the node is registered or, on an agent without a node, when there is a leader.
async fn is_ready(node: Option<Arc<NodeHandle>>, raft: Option<Raft>) {
    match (node, raft) {
        (Some(node), _) => node.registered().await,
        (None, Some(raft)) => {
            while raft.status().leader.is_none() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        (None, None) => {}
    }
}
