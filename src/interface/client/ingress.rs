//! Calls about the ingress.

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::ingress::IngressRoute;

impl Client {
    /// `job`: empty for the routes of all jobs.
    pub async fn ingress_routes(&self, job: &str) -> Result<Vec<IngressRoute>, ClientError> {
        self.fetch(ApiRequest::get(&["ingress", "routes"]).query("job", job)).await
    }
}
