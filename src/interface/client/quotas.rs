//! Requests about the usage of quotas.

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::quota::QuotaUsage;

impl Client {
    pub async fn quota_usage(&self, name: &str) -> Result<QuotaUsage, ClientError> {
        self.fetch(ApiRequest::get(&["quota", "usage", name])).await
    }
}
