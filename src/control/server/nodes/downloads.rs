//! Passes the downloads of updates to nodes, and stores their results.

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
    pub(super) async fn finish_download(&self, key: DownloadKey, status: DownloadStatus) -> Result<(), ServerError> {
        let (state, at) = (self.store().load(), Timestamp::now());
        // A new leader may not have the order yet. The node tries again for as long as it has it.
        let deployment = state.object::<Download>(&key).and(state.deployment(key.deployment));
        let deployment = deployment.ok_or(ServerError::NotFound("download not found".into()))?;
        let evaluation = deployment_evaluation(&state, deployment, at).map(Box::new);
        self.propose(Command::FinishDownload { key, status, evaluation, at }).await.map(drop)
    }
}
