//! Calls about tokens, policies and roles.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::acl::{AclBootstrapRequest, AclExplanation, AclPolicy, AclRole, AclToken, OneTimeTokenResponse};

/// The error of a broken stream is delayed for at most this long.
const TOKEN_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    /// Ends the access without a token for all users of the machine whose `server_id` or `node_id` is `id`.
    pub async fn restrict_local_users(&self, by: &str, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::PUT, &["agent", "restrict-local"]).query(by, id)).await
    }

    /// Asks whether a stream broke because its token is no longer valid. The agent cannot say that within the stream.
    pub async fn ended_token(&self) -> Option<ClientError> {
        self.options.token.as_ref()?;
        let own = tokio::time::timeout(TOKEN_CHECK_TIMEOUT, Box::pin(self.acl_token("self"))).await;
        matches!(own, Ok(Err(ClientError::InvalidToken { .. }))).then_some(ClientError::TokenEnded)
    }

    /// The cluster chooses the secret if it is empty.
    pub async fn bootstrap_acl(&self, secret: &str) -> Result<AclToken, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "bootstrap"]), &AclBootstrapRequest { bootstrap_secret: secret.to_owned() }).await
    }

    /// Creates a token, or updates the one whose accessor is in the request.
    pub async fn write_acl_token(&self, request: &AclToken) -> Result<AclToken, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "token"]), request).await
    }

    pub async fn acl_tokens(&self, rows: Rows<'_>) -> Result<Indexed<Vec<AclToken>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["acl", "tokens"]).rows(&rows)).await
    }

    /// `self` names the token in use.
    pub async fn acl_token(&self, id: &str) -> Result<AclToken, ClientError> {
        self.fetch(ApiRequest::get(&["acl", "token", id])).await
    }

    pub async fn delete_acl_token(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["acl", "token", id])).await
    }

    pub async fn create_one_time_token(&self) -> Result<OneTimeTokenResponse, ClientError> {
        self.fetch(ApiRequest::new(Method::PUT, &["acl", "token", "onetime"])).await
    }

    pub async fn acl_policies(&self) -> Result<Vec<AclPolicy>, ClientError> {
        self.fetch_list(ApiRequest::get(&["acl", "policies"])).await
    }

    pub async fn own_acl_policies(&self) -> Result<Vec<AclPolicy>, ClientError> {
        self.fetch_list(ApiRequest::get(&["acl", "policy", "self"])).await
    }

    pub async fn acl_policy(&self, name: &str) -> Result<AclPolicy, ClientError> {
        self.fetch(ApiRequest::get(&["acl", "policy", name])).await
    }

    pub async fn write_acl_policy(&self, policy: &AclPolicy) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, &["acl", "policy", &policy.name]), policy).await
    }

    /// Fails if a policy has this name.
    pub async fn create_acl_policy(&self, policy: &AclPolicy) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, &["acl", "policy", &policy.name]).query("cas", "0"), policy).await
    }

    pub async fn delete_acl_policy(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["acl", "policy", name])).await
    }

    pub async fn acl_roles(&self) -> Result<Vec<AclRole>, ClientError> {
        self.fetch_list(ApiRequest::get(&["acl", "roles"])).await
    }

    pub async fn acl_role(&self, id: &str) -> Result<AclRole, ClientError> {
        self.fetch(ApiRequest::get(&["acl", "role", id])).await
    }

    pub async fn acl_role_named(&self, name: &str) -> Result<AclRole, ClientError> {
        self.fetch(ApiRequest::get(&["acl", "role", "name", name])).await
    }

    /// Creates a role, or updates the one whose id is in the request.
    pub async fn write_acl_role(&self, role: &AclRole) -> Result<AclRole, ClientError> {
        self.put(ApiRequest::new(Method::PUT, &["acl", "role"]), role).await
    }

    pub async fn delete_acl_role(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["acl", "role", id])).await
    }

    /// `parameters` name the token and the object.
    pub async fn explain_acl(&self, capability: &str, parameters: &[(&str, &str)]) -> Result<AclExplanation, ClientError> {
        let request = ApiRequest::get(&["acl", "explain"]).query("capability", capability);
        self.fetch(parameters.iter().fold(request, |request, (name, value)| request.query(name, value))).await
    }
}
