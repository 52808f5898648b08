//! Calls about the container images of a node, by default that of the agent, and about pushed images.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed};
use pannier_wire::types::images::{
    ImageCopy, ImageImportRequest, ImagePruneResponse, ImagePullRequest, ImagePushRequest, NodeImage, PushedImage,
};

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

    pub async fn pull_image(&self, node: Option<&str>, request: &ImagePullRequest) -> Result<NodeImage, ClientError> {
        self.put(about(node, ApiRequest::new(Method::PUT, &["client", "images", "pull"])), request).await
    }

    pub async fn import_images(&self, node: Option<&str>, request: &ImageImportRequest) -> Result<Vec<NodeImage>, ClientError> {
        self.put(about(node, ApiRequest::new(Method::PUT, &["client", "images", "import"])), request).await
    }

    pub async fn prune_images(&self, node: Option<&str>) -> Result<ImagePruneResponse, ClientError> {
        self.fetch(about(node, ApiRequest::new(Method::PUT, &["client", "images", "prune"]))).await
    }
}

/// Calls about pushed images.
impl Client {
    /// Waits until the list is newer than `index`.
    pub async fn pushed_images(&self, index: u64, wait: Duration) -> Result<Indexed<Vec<PushedImage>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["images"]).wait_beyond(index, wait)).await
    }

    /// Checks an image, and returns the node that receives it.
    pub async fn image_push_target(&self, image: &ImagePushRequest) -> Result<ImageCopy, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["images", "target"]), image).await
    }

    /// Those of `digests` that the node lacks.
    pub async fn missing_image_parts(&self, node: &str, digests: Vec<String>) -> Result<Vec<String>, ClientError> {
        self.put(self.push_request("missing", node), &digests).await
    }

    /// `digest` ends the upload.
    pub async fn upload_image_chunk(
        &self,
        node: &str,
        upload: u64,
        offset: u64,
        bytes: Vec<u8>,
        digest: Option<String>,
    ) -> Result<(), ClientError> {
        let request = self.push_request("upload", node).query("upload", upload.to_string()).query("offset", offset.to_string());
        self.execute(request.query("digest", digest.unwrap_or_default()).bytes(bytes)).await
    }

    pub async fn record_image_push(&self, image: &ImagePushRequest) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, &["images"]), image).await
    }

    pub async fn delete_pushed_image(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["image", name])).await
    }

    fn push_request(&self, step: &str, node: &str) -> ApiRequest {
        let namespace = self.namespace().filter(|name| !name.is_empty()).unwrap_or("default");
        ApiRequest::new(Method::PUT, &["client", "images", step, namespace]).query("node_id", node)
    }
}
