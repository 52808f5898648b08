//! Asks the servers when a namespace was created, so that it gets no images of an earlier one of its name.

use std::sync::Weak;
use std::time::Duration;

use axum::http::Method;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use crate::images::responses::text_of;
use pannier_front::Forwarder;
use pannier_runtime::drivers::docker::Namespaces;
use pannier_util::percent;
use pannier_wire::types::images::ImageNamespace;

/// The first start of a namespace's container waits for the answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The reference is weak because the forwarder leads back to the images, through the API.
pub struct NamespacesOfServers(pub Weak<Forwarder>);

impl Namespaces for NamespacesOfServers {
    fn create_index<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Option<u64>> {
        async move {
            let forwarder = self.0.upgrade()?;
            let target = format!("/v1/images/namespace/{}", percent::encode(namespace));
            let exchange = async { text_of(forwarder.request(Method::GET, &target, Vec::new()).await).await };
            let text = tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await.ok()?;
            let Ok(ImageNamespace { create_index }) = serde_json::from_str(&text) else {
                tracing::debug!(namespace, response = %text, "the servers do not tell when a namespace was created");
                return None;
            };
            // The namespace may have been deleted.
            (create_index > 0).then_some(create_index)
        }
        .boxed()
    }
}
