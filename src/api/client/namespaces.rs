//! Calls about namespaces.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use crate::types::namespace::Namespace;

impl Client {
    pub async fn list_namespaces(&self) -> Result<Vec<Namespace>, ClientError> {
        self.fetch_list(ApiRequest::get(&["namespaces"])).await
    }

    pub async fn write_namespace(&self, namespace: &Namespace) -> Result<(), ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["namespace"]), namespace).await
    }

    pub async fn delete_namespace(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["namespace", name])).await
    }
}
