//! The API's view of this node's container images.

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use pannier_api::handles::{NodeError, NodeImages};
use pannier_api::types::images::{ImagePruneResponse, NodeImage};
use pannier_images::{Image, ImageError, PullPolicy, PullRequest, Reference};
use pannier_runtime::drivers::docker::Images;

pub struct LocalImages(pub Arc<Images>);

type PendingResult<'a, T> = BoxFuture<'a, Result<T, NodeError>>;

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn node_error(error: ImageError) -> NodeError {
    match error.is_temporary() {
        true => NodeError::Internal(error.to_string()),
        false => NodeError::Invalid(error.to_string()),
    }
}

fn parse(name: &str) -> Result<Reference, NodeError> {
    name.parse::<Reference>().map_err(|error| NodeError::Invalid(error.to_string()))
}

impl LocalImages {
    fn described(&self, images: &[Image]) -> Vec<NodeImage> {
        let in_use = self.0.in_use();
        let described = images.iter().map(|image| NodeImage {
            id: image.digest.to_string(),
            names: image.names.clone(),
            layers: image.layers.len(),
            in_use: in_use.contains(&image.digest),
        });
        described.collect()
    }
}

impl NodeImages for LocalImages {
    fn list(&self) -> PendingResult<'_, Vec<NodeImage>> {
        async move { Ok(self.described(&self.0.store().await.map_err(node_error)?.list().await)) }.boxed()
    }

    fn pull(&self, name: String) -> PendingResult<'_, NodeImage> {
        async move {
            let request = PullRequest { policy: PullPolicy::Always, ..PullRequest::new(parse(&name)?) };
            let image = self.0.store().await.map_err(node_error)?.ensure(&request).await.map_err(node_error)?;
            self.described(&[image]).pop().ok_or_else(|| NodeError::Internal("the image is gone".to_owned()))
        }
        .boxed()
    }

    fn import(&self, archive: PathBuf, name: Option<String>) -> PendingResult<'_, Vec<NodeImage>> {
        async move {
            let name = name.as_deref().map(parse).transpose()?;
            Ok(self.described(&self.0.import(&archive, name.as_ref()).await.map_err(node_error)?))
        }
        .boxed()
    }

    fn prune(&self) -> PendingResult<'_, ImagePruneResponse> {
        async move {
            let removed = self.0.prune().await.map_err(node_error)?;
            Ok(ImagePruneResponse { images: removed.images.len(), layers: removed.layers })
        }
        .boxed()
    }
}
