//! What a node before the previous release gets: it keeps its tasks, and it gets the upgrade. A box may return after a year, so this
//! holds for all releases. It needs these parts, which must keep working with the program of each of them
//! (`tests/cluster/versions/returning_box.rs`):
//!
//! 1. The handshake offers every level (`pannier_tls`), `pannier_rpc::PROTOCOL` stays as it is, and the codec writes messages at the
//!    node's level.
//! 2. The node renews its expired certificate with its key, registers, sends heartbeats, and opens its tunnel.
//! 3. The node gets its assignments and their data as always, so it starts its tasks after a boot, and takes its backups. It gets neither
//!    while the cluster has no allocation on it, because it would stop its tasks and delete their secrets (this file). The scheduler gives
//!    it no new work (`Node::is_outdated`).
//! 4. The leader adds the node to the last upgrade (`upgrades::latecomers`), and uploads the program with `PUT /v1/agent/program`. Nodes of
//!    the first release lack that route, and are upgraded by hand.
//! 5. The new program reads the node's journal and cache, and adopts its shims. It writes nothing new until its upgrade is confirmed.
//! 6. A node up to level 4 would give a token with policies too many rights, so the servers refuse its check (`front::remote_check`).

use pannier_codec::PREVIOUS_LEVEL;
use pannier_rpc::AssignmentBatch;
use pannier_rpc::node_data::DataBatch;

use crate::Server;
use pannier_model::NodeId;

impl Server {
    /// Whether the node is outdated, and the cluster has forgotten its allocations or has given them up. `level` is that of its request.
    pub(super) fn is_left_alone(&self, node: NodeId, level: u32) -> bool {
        level < PREVIOUS_LEVEL && self.store().load().allocations_on_node(node).all(|row| row.is_client_terminal())
    }

    /// Answers a poll as if nothing had changed. An error would make the node leave this server, and so break an upload.
    pub(super) async fn withheld_assignments(&self, node: NodeId, after: u64) -> AssignmentBatch {
        tokio::time::sleep(self.poll_time(node)).await;
        let cluster_network = self.store().load().network_settings().is_some();
        let site = self.store().load().security().sites.nodes.get(&node).cloned();
        AssignmentBatch { index: after, complete: false, cluster_network, site, ..AssignmentBatch::default() }
    }

    /// As [`Self::withheld_assignments`], for the data of templates.
    pub(super) async fn withheld_data(&self, node: NodeId) -> DataBatch {
        tokio::time::sleep(self.poll_time(node)).await;
        DataBatch::new()
    }
}
