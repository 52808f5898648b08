//! Calls about services.

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::service::{ServiceListStub, ServiceRegistration};

impl Client {
    pub async fn list_services(&self) -> Result<Vec<ServiceListStub>, ClientError> {
        self.fetch(ApiRequest::get(&["services"])).await
    }

    /// `health`: `passing`, `warning` or `any`.
    pub async fn service(&self, name: &str, health: &str) -> Result<Vec<ServiceRegistration>, ClientError> {
        Ok(self.page_of_service(name, health, Rows::default()).await?.value)
    }

    pub async fn page_of_service(
        &self,
        name: &str,
        health: &str,
        rows: Rows<'_>,
    ) -> Result<Indexed<Vec<ServiceRegistration>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["service", name]).query("health", health).rows(&rows)).await
    }

    pub async fn delete_service(&self, name: &str, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["service", name, id])).await
    }
}
