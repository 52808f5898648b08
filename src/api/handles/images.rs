//! A node's container images, as the API sees them.

use std::path::PathBuf;

use futures_util::future::BoxFuture;

use super::NodeError;
use crate::types::images::{ImagePruneResponse, NodeImage};

pub trait NodeImages: Send + Sync + 'static {
    fn list(&self) -> BoxFuture<'_, Result<Vec<NodeImage>, NodeError>>;

    /// Pulls the image from its registry, even if the node already has it.
    fn pull(&self, name: String) -> BoxFuture<'_, Result<NodeImage, NodeError>>;

    /// Imports images from an archive. They stay until they are pruned.
    fn import(&self, archive: PathBuf, name: Option<String>) -> BoxFuture<'_, Result<Vec<NodeImage>, NodeError>>;

    fn prune(&self) -> BoxFuture<'_, Result<ImagePruneResponse, NodeError>>;
}
