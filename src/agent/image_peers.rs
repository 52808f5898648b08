//! The requests with which this agent's node takes the parts of images from other nodes.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{Method, Response, StatusCode};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use pannier_front::Forwarder;
use pannier_images::{BlobStream, Digest, Peers};
use pannier_util::percent;

/// Size limit of a response that is no blob, in bytes.
const MAX_RESPONSE: usize = 64 << 10;

pub struct ImagePeers(pub Arc<Forwarder>);

impl Peers for ImagePeers {
    fn sources<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<String>, String>> {
        async move {
            let own = self.0.local_node.map(|id| id.to_string()).unwrap_or_default();
            let target = format!("/v1/images/sources/{}?node_id={own}&stale=true", percent::encode(repository));
            let response = self.0.request(Method::GET, &target, Vec::new()).await;
            let text = text_of(response).await;
            serde_json::from_str(&text).map_err(|_| format!("the servers do not say which nodes have it: {text}"))
        }
        .boxed()
    }

    fn blob<'a>(&'a self, node: &'a str, repository: &'a str, digest: Digest) -> BoxFuture<'a, Result<Option<BlobStream>, String>> {
        async move {
            let target = format!("/v1/client/images/blob/{}?node_id={node}&digest={digest}", percent::encode(repository));
            let response = self.0.request(Method::GET, &target, Vec::new()).await;
            match response.status() {
                StatusCode::OK => Ok(Some(response.into_body().into_data_stream().map_err(std::io::Error::other).boxed())),
                StatusCode::NOT_FOUND => Ok(None),
                _ => Err(text_of(response).await),
            }
        }
        .boxed()
    }
}

async fn text_of(response: Response<Body>) -> String {
    String::from_utf8_lossy(&to_bytes(response.into_body(), MAX_RESPONSE).await.unwrap_or_default()).into_owned()
}
