//! Requests about stored objects of any type.

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::NamedObject;

impl Client {
    pub async fn list_objects<T: NamedObject>(&self, rows: Rows<'_>) -> Result<Indexed<Vec<T>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(T::COLLECTION).rows(&rows)).await
    }

    pub async fn object<T: NamedObject>(&self, name: &str) -> Result<T, ClientError> {
        self.fetch(ApiRequest::get(&[T::ITEM, &[name]].concat())).await
    }

    /// Creates or replaces the object.
    pub async fn write_object<T: NamedObject>(&self, object: &T) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, T::UPSERT), object).await
    }

    pub async fn delete_object<T: NamedObject>(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &[T::ITEM, &[name]].concat())).await
    }
}
