//! Calls about a node's container images. The default node is that of the agent.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use crate::types::images::{ImageImportRequest, ImagePruneResponse, ImagePullRequest, NodeImage};

fn about(node: Option<&str>, request: ApiRequest) -> ApiRequest {
    match node {
        Some(node) => request.query("node_id", node),
        None => request,
    }
}

impl Client {
    pub async fn list_images(&self, node: Option<&str>) -> Result<Vec<NodeImage>, ClientError> {
        self.fetch_list(about(node, ApiRequest::get(&["client", "images"]))).await
    }

    pub async fn pull_image(&self, node: Option<&str>, image: &str) -> Result<NodeImage, ClientError> {
        let request = ApiRequest::new(Method::PUT, &["client", "images", "pull"]);
        self.put(about(node, request), &ImagePullRequest { image: image.to_owned() }).await
    }

    pub async fn import_images(&self, node: Option<&str>, request: &ImageImportRequest) -> Result<Vec<NodeImage>, ClientError> {
        self.put(about(node, ApiRequest::new(Method::PUT, &["client", "images", "import"])), request).await
    }

    pub async fn prune_images(&self, node: Option<&str>) -> Result<ImagePruneResponse, ClientError> {
        self.fetch(about(node, ApiRequest::new(Method::PUT, &["client", "images", "prune"]))).await
    }
}
