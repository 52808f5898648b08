//! Calls about auth methods, binding rules and logins.

use hyper::Method;

use super::{ApiRequest, Client, ClientError};
use pannier_wire::types::acl::AclToken;
use pannier_wire::types::login::{AclAuthMethod, AclAuthMethodListStub, AclBindingRule, AclLoginRequest, OidcAuthUrl, OidcLoginRequest};

impl Client {
    pub async fn auth_methods(&self) -> Result<Vec<AclAuthMethodListStub>, ClientError> {
        self.fetch_list(ApiRequest::get(&["acl", "auth-methods"])).await
    }

    pub async fn auth_method(&self, name: &str) -> Result<AclAuthMethod, ClientError> {
        self.fetch(ApiRequest::get(&["acl", "auth-method", name])).await
    }

    /// Creates or updates the method.
    pub async fn write_auth_method(&self, method: &AclAuthMethod) -> Result<AclAuthMethod, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "auth-method"]), method).await
    }

    pub async fn delete_auth_method(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["acl", "auth-method", name])).await
    }

    pub async fn binding_rules(&self) -> Result<Vec<AclBindingRule>, ClientError> {
        self.fetch_list(ApiRequest::get(&["acl", "binding-rules"])).await
    }

    /// Updates the rule if it has an id, and creates it otherwise.
    pub async fn write_binding_rule(&self, rule: &AclBindingRule) -> Result<AclBindingRule, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "binding-rule"]), rule).await
    }

    pub async fn delete_binding_rule(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["acl", "binding-rule", id])).await
    }

    pub async fn log_in(&self, request: &AclLoginRequest) -> Result<AclToken, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "login"]), request).await
    }

    pub async fn oidc_auth_url(&self, request: &OidcLoginRequest) -> Result<OidcAuthUrl, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "oidc", "auth-url"]), request).await
    }

    pub async fn complete_oidc_login(&self, request: &OidcLoginRequest) -> Result<AclToken, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "oidc", "complete-auth"]), request).await
    }
}
