//! Keeps the agent running while its server cannot write the log. Its node uses the other servers meanwhile.

use std::path::Path;
use std::time::Duration;

use tracing::{error, info};

use crate::lifecycle::service_manager;
use crate::storage::disk_reserve;
use pannier_raft::Raft;

/// The kernel has no notification for free space.
const INTERVAL: Duration = Duration::from_secs(2);

/// Returns when the agent should start again. The process that fills the disk would take the reserve, too, so the reserve is spent only
/// if the cluster needs this server.
pub async fn wait_for_space(raft: &Raft, data_dir: &Path, reason: &str) {
    error!("consensus stopped: {reason}; this server waits for free space in {}", data_dir.display());
    service_manager::notify("STATUS=the disk is full, and the server waits for free space");
    loop {
        tokio::time::sleep(INTERVAL).await;
        if disk_reserve::fits_agent(data_dir) {
            info!("the disk has free space: the agent starts again");
            return;
        }
        if disk_reserve::is_start_reserved(data_dir) && !raft.others_have_quorum().await {
            info!("the cluster has no quorum without this server: the agent starts again with its reserved space");
            return;
        }
    }
}
