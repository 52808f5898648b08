//! The requests with which this agent's node takes the parts of images from other nodes.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, TryFutureExt as _};

use crate::images::layer_port::LayerPort;
use crate::images::neighbour::{Introduction, SERVER_TIMEOUT};
use crate::images::responses::{body_of, not_understood, reply_of};
use pannier_front::Forwarder;
use pannier_images::{Contact, DeltaOrder, Neighbour, Peers};
use pannier_model::NodeId;
use pannier_model::security::Identity;
use pannier_node::NodeHandle;
use pannier_tls::TlsContext;
use pannier_transfer::{Reply, Request, SourceError};
use pannier_util::percent;

pub struct ImagePeers {
    /// The node or the server that asks.
    pub id: NodeId,
    pub forwarder: Arc<Forwarder>,
    pub tls: TlsContext,
    pub node: Weak<NodeHandle>,
    pub port: LayerPort,
}

impl ImagePeers {
    /// `list` is the name of a route that returns the ids of nodes.
    async fn nodes(&self, list: &str, repository: &str) -> Result<Vec<String>, SourceError> {
        let target = format!("/v1/images/{list}/{}?node_id={}&stale=true", percent::encode(repository), self.id);
        let response = self.forwarder.request(Method::GET, &target, Vec::new()).await;
        serde_json::from_slice(&body_of(response).await?).map_err(|_| not_understood())
    }

    /// `route` has a query.
    async fn transfer(&self, route: String, request: Request) -> Result<Reply, SourceError> {
        let target = format!("{route}&transfer={}", URL_SAFE_NO_PAD.encode(request.to_bytes()));
        reply_of(self.forwarder.request(Method::GET, &target, Vec::new()).await).await
    }

    async fn connect(&self, repository: &str) -> Vec<Arc<dyn Neighbour>> {
        let Ok(Ok(nodes)) = tokio::time::timeout(SERVER_TIMEOUT, self.nodes("neighbours", repository)).await else {
            tracing::warn!("the servers do not name the other nodes of the site, so this node downloads an image by itself");
            return Vec::new();
        };
        let own = self.id.to_string();
        let mut connecting = Vec::new();
        for node in nodes {
            let (forwarder, tls) = (Arc::clone(&self.forwarder), self.tls.clone());
            let has_priority = node < own;
            connecting.push(Introduction { forwarder, tls, node, repository: repository.to_owned(), has_priority }.connect());
        }
        let connected = join_all(connecting).await;
        connected.into_iter().flatten().collect()
    }
}

impl Peers for ImagePeers {
    fn sources<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<String>, String>> {
        self.typed_sources(repository).map_err(|error| error.to_string()).boxed()
    }

    fn typed_sources<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<String>, SourceError>> {
        self.nodes("sources", repository).boxed()
    }

    fn piece<'a>(&'a self, node: &'a str, repository: &'a str, request: Request) -> BoxFuture<'a, Result<Reply, SourceError>> {
        self.transfer(format!("/v1/client/images/piece/{}?node_id={node}", percent::encode(repository)), request).boxed()
    }

    fn delta<'a>(&'a self, order: &'a DeltaOrder, request: Request) -> BoxFuture<'a, Result<Reply, SourceError>> {
        let repository = percent::encode(&order.repository);
        let namespace = percent::encode(&order.namespace);
        let layers = serde_json::to_string(&order.layers).unwrap_or_default();
        let route = format!("/v1/images/delta/{repository}?namespace={namespace}&layers={}&stale=true", percent::encode(&layers));
        self.transfer(route, request).boxed()
    }

    fn has_site(&self) -> bool {
        self.node.upgrade().is_some_and(|handle| handle.node().site().is_some())
    }

    fn is_metered(&self) -> bool {
        self.node.upgrade().is_some_and(|handle| handle.node().is_metered)
    }

    fn neighbours<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Vec<Arc<dyn Neighbour>>> {
        self.connect(repository).boxed()
    }

    fn admit(&self, repository: &str, member: &str) -> Result<Contact, String> {
        let member = member.parse::<Identity>()?;
        let node = self.node.upgrade().map(|handle| handle.node());
        let own = node.and_then(|node| node.attributes.get("unique.network.ip-address")?.parse::<IpAddr>().ok());
        let own = own.ok_or_else(|| "this node has no IP address; client.network_interface selects one".to_owned())?;
        let address = self.port.admit(member, repository, own, &self.tls);
        let address = address.map_err(|error| format!("this node cannot listen at {own}: {error}"))?;
        Ok(Contact { address, member: self.tls.own().identity.to_string() })
    }
}
