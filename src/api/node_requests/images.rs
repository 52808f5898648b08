//! `/v1/client/images`: the container images of a node.

use std::path::PathBuf;
use std::sync::Arc;

use super::{asked_node, named};
use crate::ApiError;
use crate::call::{Call, HandlerResult};
use crate::handles::NodeImages;
use crate::types::images::{ImageImportRequest, ImagePullRequest};

fn images(call: &Call) -> Result<Arc<dyn NodeImages>, ApiError> {
    asked_node(call)?.images().ok_or_else(|| ApiError::bad_request("this node runs no containers"))
}

pub async fn list(call: Call) -> HandlerResult {
    call.plain(&images(&call)?.list().await?)
}

pub async fn pull(call: Call) -> HandlerResult {
    let request: ImagePullRequest = call.json()?;
    call.plain(&images(&call)?.pull(request.image).await?)
}

pub async fn import(call: Call) -> HandlerResult {
    let request: ImageImportRequest = call.json()?;
    let path = PathBuf::from(request.path);
    if !path.is_absolute() {
        return Err(ApiError::bad_request("Path must be absolute, on the node"));
    }
    call.plain(&images(&call)?.import(path, named(Some(&request.name))).await?)
}

/// Removes every image that no task uses.
pub async fn prune(call: Call) -> HandlerResult {
    call.plain(&images(&call)?.prune().await?)
}
