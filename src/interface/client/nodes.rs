//! Calls about nodes.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::allocation::Allocation;
use pannier_wire::types::maintenance::{MaintenanceCancellation, NodeMaintenance};
use pannier_wire::types::node::{
    Node, NodeDrainRequest, NodeEligibilityRequest, NodeListStub, NodeMetaRequest, NodeMetaResponse, NodeUpdateResponse,
};
use pannier_wire::types::stats::{HostStats, NodeDisk};

impl Client {
    pub async fn list_nodes(&self, rows: impl Into<Rows<'_>>) -> Result<Vec<NodeListStub>, ClientError> {
        Ok(self.page_of_nodes(rows.into(), false).await?.value)
    }

    /// With `os`, the attributes of each row describe its operating system.
    pub async fn page_of_nodes(&self, rows: Rows<'_>, os: bool) -> Result<Indexed<Vec<NodeListStub>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["nodes"]).rows(&rows).flag("os", os)).await
    }

    pub async fn node(&self, id: &str) -> Result<Node, ClientError> {
        self.fetch(ApiRequest::get(&["node", id])).await
    }

    /// The allocations do not contain their jobs.
    pub async fn node_allocations(&self, id: &str) -> Result<Vec<Allocation>, ClientError> {
        self.fetch_list(ApiRequest::get(&["node", id, "allocations"]).query("jobs", "false")).await
    }

    /// Waits at most `wait` for the node's allocations to change after `index`. Index 0 does not wait.
    pub async fn await_node_allocations(&self, id: &str, index: u64, wait: Duration) -> Result<Indexed<Vec<Allocation>>, ClientError> {
        let request = ApiRequest::get(&["node", id, "allocations"]).query("jobs", "false").wait_beyond(index, wait);
        self.fetch_indexed_list(request).await
    }

    pub async fn drain_node(&self, id: &str, request: &NodeDrainRequest) -> Result<NodeUpdateResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["node", id, "drain"]), request).await
    }

    /// Has the leader move the node's volumes, and then start the drain.
    pub async fn drain_node_with_volumes(&self, id: &str, request: &NodeDrainRequest) -> Result<NodeUpdateResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["node", id, "drain", "with-volumes"]), request).await.map_err(ClientError::or_outdated)
    }

    pub async fn set_node_eligibility(&self, id: &str, eligible: bool) -> Result<NodeUpdateResponse, ClientError> {
        let eligibility = if eligible { "eligible" } else { "ineligible" }.to_owned();
        let body = NodeEligibilityRequest { node_id: id.to_owned(), eligibility };
        self.put(ApiRequest::new(Method::PUT, &["node", id, "eligibility"]), &body).await
    }

    pub async fn node_maintenance(&self, id: &str) -> Result<NodeMaintenance, ClientError> {
        self.fetch(ApiRequest::get(&["node", id, "maintenance"])).await
    }

    /// Starts a maintenance, or returns the one in progress.
    pub async fn start_node_maintenance(&self, id: &str) -> Result<NodeMaintenance, ClientError> {
        self.fetch(ApiRequest::new(Method::PUT, &["node", id, "maintenance"])).await.map_err(ClientError::or_outdated)
    }

    /// Cancels a maintenance that is in progress.
    pub async fn cancel_node_maintenance(&self, id: &str) -> Result<MaintenanceCancellation, ClientError> {
        self.fetch(ApiRequest::new(Method::DELETE, &["node", id, "maintenance"])).await.map_err(ClientError::or_outdated)
    }

    pub async fn purge_node(&self, id: &str) -> Result<NodeUpdateResponse, ClientError> {
        self.fetch(ApiRequest::new(Method::PUT, &["node", id, "purge"])).await
    }

    pub async fn node_meta(&self, id: &str) -> Result<NodeMetaResponse, ClientError> {
        self.fetch(ApiRequest::get(&["client", "metadata"]).query("node_id", id)).await
    }

    pub async fn change_node_meta(&self, request: &NodeMetaRequest) -> Result<NodeMetaResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["client", "metadata"]).query("node_id", &request.node_id), request).await
    }

    pub async fn node_disks(&self, node_id: &str) -> Result<Vec<NodeDisk>, ClientError> {
        self.fetch(ApiRequest::get(&["client", "disks"]).query("node_id", node_id)).await
    }

    pub async fn host_stats(&self, node_id: &str) -> Result<HostStats, ClientError> {
        self.fetch(ApiRequest::get(&["client", "stats"]).query("node_id", node_id)).await
    }
}
