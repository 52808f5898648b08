//! Calls about sources.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_model::source::SyncOptions;
use pannier_wire::types::source::{Source, SourceRequest};

impl Client {
    /// The sources of all namespaces that the caller may see.
    pub async fn sources(&self) -> Result<Vec<Source>, ClientError> {
        self.fetch(ApiRequest::get(&["sources"])).await
    }

    pub async fn source(&self, name: &str) -> Result<Source, ClientError> {
        self.fetch(ApiRequest::get(&["source", name])).await
    }

    /// Creates or replaces a source. Its first sync starts at once; [`Self::sync_source`] waits for a result.
    pub async fn put_source(&self, name: &str, request: &SourceRequest) -> Result<Source, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["source", name]), request).await
    }

    /// Syncs now, and returns the source afterwards. A failed sync is no error: see `failure`, and `syncing` for one that takes long.
    pub async fn sync_source(&self, name: &str, SyncOptions { force, start_empty, .. }: SyncOptions) -> Result<Source, ClientError> {
        self.fetch(ApiRequest::new(Method::PUT, &["source", name, "sync"]).flag("force", force).flag("start_empty", start_empty)).await
    }

    /// Pauses or resumes a source.
    pub async fn pause_source(&self, name: &str, pause: bool) -> Result<Source, ClientError> {
        self.fetch(ApiRequest::new(Method::PUT, &["source", name, if pause { "pause" } else { "resume" }])).await
    }

    /// Its jobs keep running.
    pub async fn delete_source(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["source", name])).await
    }
}
