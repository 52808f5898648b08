//! What a node before the previous release gets: it keeps its tasks, and it gets the upgrade. A box may return after a year, so this
//! holds for all releases. It needs these parts, which must keep working with the program of each of them
//! (`tests/cluster/versions/returning_box.rs`):
//!
//! 1. The handshake offers every level (`pannier_tls`), `pannier_rpc::PROTOCOL` stays as it is, and the codec writes messages at the
//!    node's level.
//! 2. The node renews its expired certificate with its key, registers, sends heartbeats, and opens its tunnel.
//! 3. The node gets no assignments, so it stops nothing, whatever the cluster has done with its allocations or has forgotten about them
//!    (this file). The scheduler gives it no work (`Node::is_outdated`).
//! 4. The leader adds the node to the last upgrade (`upgrades::latecomers`), and uploads the program with `PUT /v1/agent/program`. Nodes of
//!    the first release lack that route, and are upgraded by hand.
//! 5. The new program reads the node's journal and cache, and adopts its shims. It writes nothing new until its upgrade is confirmed.
//! 6. A node up to level 4 would give a token with policies too many rights, so the servers refuse its check (`front::remote_check`).

use pannier_codec::PREVIOUS_LEVEL;
use pannier_rpc::AssignmentBatch;

use crate::Server;
use pannier_model::NodeId;

/// Whether a node that speaks this format level is outdated.
pub(super) fn is_outdated(level: u32) -> bool {
    level < PREVIOUS_LEVEL
}

impl Server {
    /// Answers the poll of an outdated node as if nothing had changed. An error would make it leave this server, and so break an upload.
    pub(super) async fn withheld_assignments(&self, node: NodeId, after: u64) -> AssignmentBatch {
        tokio::time::sleep(self.poll_time(node)).await;
        let cluster_network = self.store().load().network_settings().is_some();
        let site = self.store().load().security().sites.nodes.get(&node).cloned();
        AssignmentBatch { index: after, complete: false, cluster_network, site, ..AssignmentBatch::default() }
    }
}
