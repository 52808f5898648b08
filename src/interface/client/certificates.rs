//! Calls about the certificates of the ingress.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::certificate::PrivateRoot;

impl Client {
    pub async fn private_root(&self) -> Result<PrivateRoot, ClientError> {
        self.fetch(ApiRequest::get(&["ingress", "root"])).await
    }

    pub async fn retry_certificate(&self, host: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::PUT, &["ingress", "retry", host])).await
    }
}
