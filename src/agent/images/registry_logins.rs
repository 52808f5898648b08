//! Asks the servers for the credentials of a registry, before a pull. The node does not store them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use pannier_images::{Credentials, Reference};
use pannier_model::NodeId;
use pannier_model::registry_login::{LoginsRequest, RegistryLogin};
use pannier_rpc::{LinkError, NodeLink};
use pannier_runtime::drivers::docker::StoredLogins;

/// A public image needs no login, so a node that is cut off does not wait long.
const TIMEOUT: Duration = Duration::from_secs(3);

pub struct LoginsOfServers {
    pub node: NodeId,
    pub link: Arc<dyn NodeLink>,
}

impl StoredLogins for LoginsOfServers {
    fn find_all<'a>(&'a self, namespace: &'a str, image: &'a Reference) -> BoxFuture<'a, Result<Vec<Credentials>, String>> {
        async move {
            let request =
                LoginsRequest { namespace: namespace.into(), registry: image.registry().into(), repository: image.repository().into() };
            match tokio::time::timeout(TIMEOUT, self.link.registry_logins(self.node, request)).await {
                Ok(Ok(logins)) => Ok(logins.into_iter().map(credentials).collect()),
                Ok(Err(LinkError::Refused(_))) => Ok(Vec::new()),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("they do not answer".to_owned()),
            }
        }
        .boxed()
    }
}

fn credentials(login: RegistryLogin) -> Credentials {
    Credentials::Password { username: login.username, password: login.password }
}
