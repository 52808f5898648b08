//! The logs of all tasks of a node.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::NodeError;
use pannier_logs::{NodeSettings, NodeStatus, Page, Query};

pub trait NodeLogs: Send + Sync + 'static {
    fn search(&self, query: Query) -> BoxFuture<'_, Result<Page, NodeError>>;

    /// Deletes what a job and its runs have written so far.
    fn delete(&self, namespace: String, job: String) -> BoxFuture<'_, Result<(), NodeError>>;

    /// Stores records of another node.
    fn store_copies(&self, records: Bytes) -> BoxFuture<'_, Result<(), NodeError>>;

    fn configure(&self, settings: NodeSettings) -> Result<NodeStatus, NodeError>;
}
