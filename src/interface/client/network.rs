//! Requests about the cluster network.

use axum::http::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::network::{NetworkCheck, NetworkRequest, NetworkStatus};

impl Client {
    /// `node`: the name or id of a node; empty for all.
    pub async fn network_status(&self, node: &str) -> Result<NetworkStatus, ClientError> {
        self.fetch(ApiRequest::get(&["network"]).query("node", node)).await
    }

    pub async fn enable_network(&self, request: &NetworkRequest) -> Result<NetworkStatus, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["network"]), request).await
    }

    pub async fn disable_network(&self, force: bool) -> Result<NetworkStatus, ClientError> {
        self.fetch(ApiRequest::new(Method::DELETE, &["network"]).flag("force", force)).await
    }

    pub async fn check_network(&self, from: &str, service: &str) -> Result<NetworkCheck, ClientError> {
        self.fetch(ApiRequest::get(&["network", "check"]).query("from", from).query("service", service)).await
    }
}
