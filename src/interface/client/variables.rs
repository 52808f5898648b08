//! Calls about variables and their keys.

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::variable::{RootKey, RootKeyRotation, Variable, VariableMetadata};

/// The result of a conditional change.
#[derive(Debug)]
pub enum VariableChanged {
    Done(Variable),
    /// Nothing was changed. Contains the existing variable.
    Conflict(Variable),
}

impl Client {
    pub async fn list_variables(&self, rows: Rows<'_>) -> Result<Indexed<Vec<VariableMetadata>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["vars"]).rows(&rows)).await
    }

    pub async fn variable(&self, path: &str) -> Result<Variable, ClientError> {
        self.fetch(ApiRequest::get(&["var", path])).await
    }

    /// `check_index`: only if the variable's modify index is this; 0: only if there is none.
    pub async fn write_variable(&self, variable: &Variable, check_index: Option<u64>) -> Result<VariableChanged, ClientError> {
        let request = ApiRequest::new(Method::PUT, &["var", &variable.path]);
        changed(self.put(with_index(request, check_index), variable).await)
    }

    pub async fn delete_variable(&self, path: &str, check_index: Option<u64>) -> Result<VariableChanged, ClientError> {
        let request = with_index(ApiRequest::new(Method::DELETE, &["var", path]), check_index);
        changed(self.execute(request).await.map(|()| Variable::default()))
    }

    /// `verb` is `acquire`, `renew` or `release`. The lock is a field of `variable`.
    pub async fn change_variable_lock(&self, verb: &str, variable: &Variable) -> Result<VariableChanged, ClientError> {
        let request = ApiRequest::new(Method::PUT, &["var", &variable.path]).query(&format!("lock-{verb}"), "");
        changed(self.put(request, variable).await)
    }

    pub async fn root_keys(&self) -> Result<Vec<RootKey>, ClientError> {
        self.fetch_list(ApiRequest::get(&["operator", "keyring", "keys"])).await
    }

    pub async fn rotate_root_key(&self, full: bool) -> Result<RootKey, ClientError> {
        let request = ApiRequest::new(Method::PUT, &["operator", "keyring", "rotate"]).flag("full", full);
        Ok(self.fetch::<RootKeyRotation>(request).await?.key)
    }

    pub async fn remove_root_key(&self, id: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["operator", "keyring", "key", id])).await
    }
}

fn with_index(request: ApiRequest, check_index: Option<u64>) -> ApiRequest {
    check_index.iter().fold(request, |request, index| request.query("cas", index.to_string()))
}

fn changed(result: Result<Variable, ClientError>) -> Result<VariableChanged, ClientError> {
    match result {
        Ok(variable) => Ok(VariableChanged::Done(variable)),
        Err(ClientError::Status { code: 409, message }) => match serde_json::from_str(&message) {
            Ok(present) => Ok(VariableChanged::Conflict(present)),
            Err(_) => Err(ClientError::Status { code: 409, message }),
        },
        Err(error) => Err(error),
    }
}
