//! Requests about stored objects of any type.

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use crate::objects::ApiObject;

impl Client {
    pub async fn list_objects<T: ApiObject>(&self, rows: Rows<'_>) -> Result<Indexed<Vec<T>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(T::LIST_PATH).rows(&rows)).await
    }

    pub async fn object<T: ApiObject>(&self, name: &str) -> Result<T, ClientError> {
        self.fetch(ApiRequest::get(&[T::PATH, &[name]].concat())).await
    }

    /// Creates or replaces the object.
    pub async fn write_object<T: ApiObject>(&self, object: &T) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, T::WRITE_PATH), object).await
    }

    pub async fn delete_object<T: ApiObject>(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &[T::PATH, &[name]].concat())).await
    }
}
