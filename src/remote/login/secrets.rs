//! The secrets of an auth method of the type OIDC.

use crate::random_text;
use pannier_model::variable::Items;

/// The names of the stored items.
const CLIENT_SECRET: &str = "client_secret";
const PRIVATE_KEY: &str = "private_key";
const STATE_KEY: &str = "state_key";

/// A secret that is not set is empty.
pub struct ClientSecrets {
    pub client_secret: String,
    /// PEM. It signs client assertions.
    pub private_key: String,
    /// A random key that signs the `state` of logins. It never leaves the servers.
    pub(crate) state_key: String,
}

impl From<Items> for ClientSecrets {
    fn from(mut items: Items) -> Self {
        Self {
            client_secret: items.remove(CLIENT_SECRET).unwrap_or_default(),
            private_key: items.remove(PRIVATE_KEY).unwrap_or_default(),
            state_key: items.remove(STATE_KEY).unwrap_or_else(random_text),
        }
    }
}

impl From<ClientSecrets> for Items {
    fn from(secrets: ClientSecrets) -> Self {
        let items = [(CLIENT_SECRET, secrets.client_secret), (PRIVATE_KEY, secrets.private_key), (STATE_KEY, secrets.state_key)];
        items.into_iter().map(|(name, secret)| (name.to_owned(), secret)).collect()
    }
}
