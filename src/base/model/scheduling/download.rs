//! The images and artifacts that a node fetches for an update, while the old instance still runs.

use serde::{Deserialize, Serialize};

use crate::{AllocId, DeploymentId, Node, NodeId, NodeStatus, Text};

/// The attribute of nodes that download before a stop.
pub const ATTRIBUTE: &str = "pannier.download_before_stop";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DownloadKey {
    pub node: NodeId,
    pub deployment: DeploymentId,
    pub group: Text,
}

/// A plan orders it, and its node reports the result. It reserves no resources, and is removed at the end of its deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Download {
    pub key: DownloadKey,
    /// A running allocation of the job. It stands in for the new one, which does not exist yet.
    pub stand_in: AllocId,
    pub status: DownloadStatus,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DownloadStatus {
    Pending,
    Complete,
    Failed(Text),
}

impl Download {
    pub fn pending(key: DownloadKey, stand_in: AllocId) -> Self {
        Self { key, stand_in, status: DownloadStatus::Pending, create_index: 0, modify_index: 0 }
    }

    pub fn failure(&self) -> Option<&Text> {
        if let DownloadStatus::Failed(cause) = &self.status { Some(cause) } else { None }
    }
}

/// Whether an update waits for the downloads of this node.
pub fn can_download(node: &Node) -> bool {
    node.status == NodeStatus::Ready && node.attributes.contains_key(ATTRIBUTE)
}
