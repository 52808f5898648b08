//! Calls about the restarts of a job.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed};
use pannier_wire::types::restart::{JobRestart, JobRestartRequest};

impl Client {
    pub async fn restart_job(&self, id: &str, request: &JobRestartRequest) -> Result<JobRestart, ClientError> {
        let mut path = vec!["job", id, "restart"];
        // A leader of 0.17 would ignore these fields. It refuses this path.
        if request.timeout.is_some() || !request.nodes.is_empty() {
            path.push("extended");
        }
        self.put(ApiRequest::new(Method::PUT, &path), request).await.map_err(ClientError::or_outdated)
    }

    /// The latest restart of each cause. The requested one comes first.
    pub async fn job_restarts(&self, id: &str) -> Result<Vec<JobRestart>, ClientError> {
        self.fetch_list(ApiRequest::get(&["job", id, "restart"])).await
    }

    pub async fn await_job_restarts(&self, id: &str, index: u64, wait: Duration) -> Result<Indexed<Vec<JobRestart>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["job", id, "restart"]).wait_beyond(index, wait)).await
    }

    pub async fn continue_restart(&self, id: &str) -> Result<JobRestart, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["job", id, "restart", "continue"]), &serde_json::json!({})).await
    }

    pub async fn cancel_restart(&self, id: &str) -> Result<JobRestart, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["job", id, "restart", "cancel"]), &serde_json::json!({})).await
    }
}
