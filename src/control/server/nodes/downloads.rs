//! Passes the downloads of updates and moves to nodes, and stores their results.

use std::sync::Arc;

use crate::deployments::deployment_evaluation;
use crate::{Server, ServerError};
use pannier_model::download::{Download, DownloadKey, DownloadStatus};
use pannier_model::{Job, NodeId};
use pannier_rpc::Assignment;
use pannier_rpc::node_link::DownloadOrder;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

pub(super) fn orders(state: &State, node: NodeId) -> Vec<DownloadOrder> {
    let assignment = |download: &Download| {
        let allocation = state.coming_allocation(download)?;
        let job = state.specification(&allocation.job)?;
        let release = job.release.as_ref().and_then(|release| release.for_nodes());
        Some(Assignment { allocation, job: Arc::new(Job { submitter: None, release, ..Job::clone(job) }) })
    };
    state.downloads_on_node(node).map(|row| DownloadOrder { key: row.key.clone(), assignment: assignment(row) }).collect()
}

impl Server {
    pub(crate) async fn finish_download(&self, key: DownloadKey, status: DownloadStatus) -> Result<(), ServerError> {
        let (state, at) = (self.store().load(), Timestamp::now());
        // A new leader may not have the order yet. The node tries again for as long as it has it.
        let row = state.object::<Download>(&key).ok_or(ServerError::NotFound("download not found".into()))?;
        if row.status == status {
            return Ok(());
        }
        if let (DownloadStatus::Failed(cause), true) = (&status, key.is_repeated()) {
            tracing::warn!(alloc = %row.stand_in, node = %key.node, %cause, "an instance stays on its node, because a download on the next one fails");
        }
        let evaluation = key.deployment().and_then(|id| deployment_evaluation(&state, state.deployment(id)?, at)).map(Box::new);
        self.propose(Command::FinishDownload { key, status, evaluation, at }).await.map(drop)
    }
}
