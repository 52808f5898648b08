//! Calls about the logs of whole jobs.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::logs::{LogCopiesRequest, LogDeletion, LogPage, LogSettings, LogSink, LogSinkRequest};

impl Client {
    /// Parameters with an empty value are left out.
    pub async fn log_page(&self, parameters: &[(&str, String)]) -> Result<LogPage, ClientError> {
        let given = parameters.iter().filter(|(_, value)| !value.is_empty());
        self.fetch(given.fold(ApiRequest::get(&["logs"]), |request, (name, value)| request.query(name, value))).await
    }

    pub async fn delete_logs(&self, job: &str) -> Result<LogDeletion, ClientError> {
        self.fetch(ApiRequest::new(Method::DELETE, &["logs"]).query("job", job)).await
    }

    pub async fn log_settings(&self) -> Result<LogSettings, ClientError> {
        self.fetch(ApiRequest::get(&["logs", "settings"])).await
    }

    pub async fn set_log_copies(&self, enabled: bool) -> Result<LogSettings, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["logs", "copies"]), &LogCopiesRequest { enabled }).await
    }

    pub async fn put_log_sink(&self, name: &str, request: &LogSinkRequest) -> Result<LogSink, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["logs", "sink", name]), request).await
    }

    pub async fn delete_log_sink(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["logs", "sink", name])).await
    }
}
