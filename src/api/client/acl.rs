//! Calls about tokens.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use crate::types::acl::AclToken;

impl Client {
    pub async fn create_acl_token(&self, request: &AclToken) -> Result<AclToken, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "token"]), request).await
    }

    pub async fn acl_tokens(&self) -> Result<Vec<AclToken>, ClientError> {
        self.fetch_list(ApiRequest::get(&["acl", "tokens"])).await
    }

    /// `self` names the token in use.
    pub async fn acl_token(&self, id: &str) -> Result<AclToken, ClientError> {
        self.fetch(ApiRequest::get(&["acl", "token", id])).await
    }

    pub async fn delete_acl_token(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["acl", "token", id])).await
    }
}
