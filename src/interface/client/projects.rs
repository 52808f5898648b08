//! Calls about Compose projects and their releases.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed};
use pannier_wire::types::project::{ProjectDefaults, ProjectRelease, ProjectStatus, ReleaseRequest, ReleaseResponse};

impl Client {
    pub async fn projects(&self) -> Result<Vec<ProjectStatus>, ClientError> {
        self.fetch_list(ApiRequest::get(&["projects"])).await
    }

    pub async fn project(&self, name: &str) -> Result<ProjectStatus, ClientError> {
        self.fetch(ApiRequest::get(&["project", name])).await
    }

    /// The project need not exist.
    pub async fn project_defaults(&self, name: &str) -> Result<ProjectDefaults, ClientError> {
        self.fetch(ApiRequest::get(&["project", name, "defaults"])).await.map_err(ClientError::or_outdated)
    }

    /// Waits until the project is newer than `index`. Health also changes with time alone, so `wait` should be short.
    pub async fn project_after(&self, name: &str, index: u64, wait: Duration) -> Result<Indexed<ProjectStatus>, ClientError> {
        self.fetch_indexed(ApiRequest::get(&["project", name]).wait_beyond(index, wait)).await
    }

    /// The newest comes first.
    pub async fn releases(&self, name: &str) -> Result<Vec<ProjectRelease>, ClientError> {
        self.fetch_list(ApiRequest::get(&["project", name, "releases"])).await
    }

    /// With the texts of its files.
    pub async fn release(&self, name: &str, number: u64) -> Result<ProjectRelease, ClientError> {
        self.fetch(ApiRequest::get(&["project", name, "release", &number.to_string()])).await
    }

    /// Returns when the release is stored. The leader then finishes or undoes it.
    pub async fn submit_release(&self, name: &str, request: &ReleaseRequest) -> Result<ReleaseResponse, ClientError> {
        // The parameter keeps a dry run out of the audit log.
        let call = ApiRequest::new(Method::PUT, &["project", name, "releases"]).flag("dry_run", request.dry_run);
        self.put(call, request).await.map_err(ClientError::or_outdated)
    }

    pub async fn cancel_release(&self, name: &str, number: u64) -> Result<ProjectRelease, ClientError> {
        self.fetch(ApiRequest::new(Method::PUT, &["project", name, "release", &number.to_string(), "cancel"])).await
    }
}
