//! Keeps the node known to the servers: it registers the node, sends heartbeats, and registers again when the node's facts change or the
//! servers have forgotten it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::fingerprint::{self, network};
use crate::shared::Shared;
use pannier_model::Node;
use pannier_rpc::node_link::CONTEST_INTERVAL;
use pannier_rpc::{HeartbeatReply, LinkError, NodeLink};
use pannier_runtime::lease;
use pannier_util::backoff::Backoff;
use pannier_util::blocking;

const RETRY_BASE: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// How often the drivers are checked again: one may have become unhealthy.
const FINGERPRINT_INTERVAL: Duration = Duration::from_secs(30);
/// A server of an older release may not store everything that the node registers. The node then registers again after this time, since the
/// server may have been upgraded.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(60);
/// How often a node that is not registered looks for its missing address.
const ADDRESS_INTERVAL: Duration = Duration::from_millis(50);
/// The shortest pause between heartbeats, whatever the servers request.
const MIN_HEARTBEAT: Duration = Duration::from_millis(100);

pub struct Registration {
    pub shared: Arc<Shared>,
    pub link: Arc<dyn NodeLink>,
    /// The number of the current registration, counted from 1; `None` while the node is not registered.
    pub registered: watch::Sender<Option<u64>>,
    /// Notified by other parts of the node when the servers don't know the node.
    pub forgotten: Arc<Notify>,
}

impl Registration {
    /// Runs forever.
    pub async fn run(self) {
        let mut number = 0;
        loop {
            number += 1;
            let reply = self.register().await;
            self.registered.send_replace(Some(number));
            self.heartbeat(reply).await;
            self.registered.send_replace(None);
        }
    }

    async fn register(&self) -> HeartbeatReply {
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        loop {
            let (node, sent) = (self.shared.node.load_full(), lease::now());
            let Some(reply) = self.send_unless_outdated(&node).await else { continue };
            match reply {
                Ok(reply) => {
                    self.shared.record_contact(reply.ttl, sent);
                    self.shared.journal.set_cluster_level(reply.level_in_use);
                    tracing::info!(node = %node.id, ttl = ?reply.ttl, "registered");
                    return reply;
                }
                Err(error @ LinkError::Contested) => {
                    self.shared.record_failure(&error);
                    tokio::time::sleep(CONTEST_INTERVAL).await;
                }
                Err(error @ LinkError::Cloned) => {
                    self.shared.record_failure(&error);
                    self.shared.found_cloned.notify_one();
                    return std::future::pending().await;
                }
                Err(error) => {
                    let delay = backoff.next_delay();
                    tracing::warn!(%error, ?delay, "cannot register, will try again");
                    self.shared.record_failure(&error);
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }

    /// Returns `None` if the node has taken an address that its interface lacked, and must therefore register with new facts. The servers
    /// often become reachable by that address, and allocations would keep the address that the node registers first.
    async fn send_unless_outdated(&self, node: &Node) -> Option<Result<HeartbeatReply, LinkError>> {
        let take_late_address = || async { network::has_address_arrived(node, &self.shared.config) && self.facts_changed().await };
        // The request makes no progress while the facts are read, because it could otherwise arrive after the one that replaces it.
        let mut request = self.link.register(node.clone());
        while !take_late_address().await {
            tokio::select! {
                biased;
                // The request may have got through by the new address before that was noticed.
                reply = &mut request => return (!take_late_address().await).then_some(reply),
                () = tokio::time::sleep(ADDRESS_INTERVAL), if network::awaits_address(node, &self.shared.config) => {}
            }
        }
        None
    }

    /// Returns when a registration is due.
    async fn heartbeat(&self, mut last: HeartbeatReply) {
        let id = self.shared.node.load().id;
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_MAX);
        let mut delay = last.period();
        let mut is_complete = last.complete;
        let registered_at = Instant::now();
        let mut facts_at = registered_at;
        loop {
            let is_news = tokio::select! {
                () = tokio::time::sleep(delay.max(MIN_HEARTBEAT)) => false,
                () = self.forgotten.notified() => return,
                () = self.shared.facts_changed.notified() => true,
            };
            if is_news || facts_at.elapsed() >= FINGERPRINT_INTERVAL {
                facts_at = Instant::now();
                if self.facts_changed().await {
                    return;
                }
            }
            let (began, sent) = (Instant::now(), lease::now());
            match self.link.heartbeat(id).await {
                Ok(reply) if reply.boot.is_some() && reply.boot != self.shared.node.load().boot() => return,
                Ok(reply) => {
                    self.shared.record_contact(reply.ttl, sent);
                    self.shared.journal.set_cluster_level(reply.level_in_use);
                    is_complete &= reply.complete;
                    if !is_complete && registered_at.elapsed() >= REGISTRATION_INTERVAL {
                        return;
                    }
                    last = reply;
                    delay = reply.period().saturating_sub(began.elapsed());
                    backoff.reset();
                }
                Err(LinkError::UnknownNode) => return,
                Err(error) => {
                    delay = backoff.next_delay().min(last.ttl / 2);
                    tracing::warn!(%error, ?delay, "heartbeat failed, will try again");
                    self.shared.record_failure(&error);
                }
            }
        }
    }

    async fn facts_changed(&self) -> bool {
        let shared = Arc::clone(&self.shared);
        let changed = blocking::run(move || {
            let before = shared.node.load_full();
            let mut now = fingerprint::refresh(&before, &shared.config, &shared.runtime.drivers());
            shared.networks.update_facts(&mut now);
            shared.disks.update_facts(&mut now);
            crate::volumes::add_btrfs_fact(&mut now);
            let changed = !now.same_registration(&before);
            if changed {
                // A site that was assigned meanwhile must stay. The next check then finds the other changes again.
                shared.node.compare_and_swap(&before, Arc::new(now));
            }
            changed
        });
        changed.await.unwrap_or(false)
    }
}
