//! Calls about releases to a fleet.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::deployment::DeploymentUpdateResponse;
use pannier_wire::types::fleet::{JobFleet, NodeHoldRequest, SiteAssignment};
use pannier_wire::types::node::NodeUpdateResponse;

impl Client {
    pub async fn job_fleet(&self, id: &str) -> Result<JobFleet, ClientError> {
        self.fetch(ApiRequest::get(&["job", id, "fleet"])).await
    }

    pub async fn skip_windows(&self, id: &str, site: Option<&str>) -> Result<DeploymentUpdateResponse, ClientError> {
        let mut path = vec!["deployment", "skip-windows", id];
        path.extend(site);
        self.put(ApiRequest::new(Method::PUT, &path), &serde_json::json!({})).await
    }

    pub async fn node_site(&self, id: &str) -> Result<SiteAssignment, ClientError> {
        self.fetch(ApiRequest::get(&["node", id, "site"])).await
    }

    pub async fn set_node_site(&self, id: &str, assignment: &SiteAssignment) -> Result<NodeUpdateResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["node", id, "site"]), assignment).await
    }

    pub async fn unset_node_site(&self, id: &str) -> Result<NodeUpdateResponse, ClientError> {
        self.fetch(ApiRequest::new(Method::DELETE, &["node", id, "site"])).await
    }

    pub async fn hold_node(&self, id: &str, request: &NodeHoldRequest) -> Result<NodeUpdateResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["node", id, "hold"]), request).await
    }

    pub async fn end_node_hold(&self, id: &str) -> Result<NodeUpdateResponse, ClientError> {
        self.fetch(ApiRequest::new(Method::DELETE, &["node", id, "hold"])).await
    }
}
