//! Requests for the history of usage.

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::history::{History, HistoryRequest};

impl Client {
    /// Without a namespace in the request, that of the client applies.
    pub async fn history(&self, request: &HistoryRequest) -> Result<History, ClientError> {
        let mut call = ApiRequest::get(&["history"]);
        if !request.namespace.is_empty() {
            call = call.query("namespace", &request.namespace);
        }
        for (name, value) in request.parameters() {
            call = call.query(name, value);
        }
        self.fetch(call).await
    }
}
