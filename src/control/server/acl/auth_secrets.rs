//! Encrypts the secrets of auth methods with the keys of variables.

use crate::{Server, ServerError};
use pannier_model::auth_method::AuthMethod;
use pannier_model::variable::{Items, SealedItems, VariableKey};
use pannier_state::State;
use pannier_state::objects::Write;

impl Server {
    pub async fn seal_auth_secrets(&self, method: &str, secrets: &Items) -> Result<SealedItems, ServerError> {
        self.sealed(&key_of(method), secrets).await
    }

    /// Empty for a method without secrets.
    pub fn open_auth_secrets(&self, state: &State, method: &AuthMethod) -> Result<Items, ServerError> {
        let Some(sealed) = &method.secrets else { return Ok(Items::new()) };
        self.unseal_items(state, &key_of(&method.name), sealed).map_err(|_| {
            ServerError::Internal(format!(
                "this cluster cannot decrypt the secrets of the auth method {}: it was restored from another cluster's snapshot. Update \
                 the method with its whole configuration",
                method.name
            ))
        })
    }

    /// Encrypts the secrets again that were not encrypted with the newest key.
    pub(crate) async fn reencrypt_auth_secrets(&self) -> Result<(), ServerError> {
        let state = self.store().load();
        let newest = state.root_keys().next_back().map(|key| key.id);
        let is_old = |method: &AuthMethod| method.secrets.as_ref().is_some_and(|sealed| Some(sealed.key) != newest);
        let old: Vec<AuthMethod> = state.objects::<AuthMethod>().filter(|row| is_old(row)).map(|row| AuthMethod::clone(row)).collect();
        for method in old {
            let secrets = Some(self.seal_items(&state, &key_of(&method.name), &self.open_auth_secrets(&state, &method)?)?);
            let check_index = Some(method.modify_index);
            self.propose(Write::put(AuthMethod { secrets, ..method }).if_index(check_index).into()).await?;
        }
        Ok(())
    }
}

/// No variable has this key, because no namespace has such a name.
fn key_of(method: &str) -> VariableKey {
    VariableKey { namespace: "auth method".into(), path: method.into() }
}
