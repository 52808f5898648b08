//! Calls about deployments.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::deployment::{
    Deployment, DeploymentPauseRequest, DeploymentPromoteRequest, DeploymentUpdateResponse, DeploymentWeightRequest,
};

impl Client {
    pub async fn list_deployments(&self, rows: impl Into<Rows<'_>>) -> Result<Vec<Deployment>, ClientError> {
        self.fetch_list(ApiRequest::get(&["deployments"]).rows(&rows.into())).await
    }

    /// Waits at most `wait` for the deployment to change after `index`. Index 0 does not wait.
    pub async fn await_deployment(&self, id: &str, index: u64, wait: Duration) -> Result<Indexed<Deployment>, ClientError> {
        self.fetch_indexed(ApiRequest::get(&["deployment", id]).wait_beyond(index, wait)).await
    }

    pub async fn deployment(&self, id: &str) -> Result<Deployment, ClientError> {
        self.fetch(ApiRequest::get(&["deployment", id])).await
    }

    pub async fn deployment_allocations(&self, id: &str) -> Result<Vec<AllocationListStub>, ClientError> {
        self.fetch_list(ApiRequest::get(&["deployment", "allocations", id])).await
    }

    /// An empty `groups` promotes all groups.
    pub async fn promote_deployment(&self, id: &str, groups: &[String]) -> Result<DeploymentUpdateResponse, ClientError> {
        let body = DeploymentPromoteRequest { deployment_id: id.to_owned(), all: groups.is_empty(), groups: groups.to_vec() };
        self.put(ApiRequest::new(Method::PUT, &["deployment", "promote", id]), &body).await
    }

    pub async fn pause_deployment(&self, id: &str, pause: bool) -> Result<DeploymentUpdateResponse, ClientError> {
        let body = DeploymentPauseRequest { deployment_id: id.to_owned(), pause };
        self.put(ApiRequest::new(Method::PUT, &["deployment", "pause", id]), &body).await
    }

    pub async fn set_canary_weight(&self, id: &str, percent: u8) -> Result<DeploymentUpdateResponse, ClientError> {
        let body = DeploymentWeightRequest { weight: Some(percent.into()) };
        self.put(ApiRequest::new(Method::PUT, &["deployment", "weight", id]), &body).await
    }

    pub async fn fail_deployment(&self, id: &str) -> Result<DeploymentUpdateResponse, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["deployment", "fail", id]), &serde_json::json!({})).await
    }
}
