//! Changes to the cluster's tokens, members and authorities.

use super::{Server, ServerError};
use pannier_model::acl::AclBootstrap;
use pannier_model::security::SecurityChange;
use pannier_state::Command;
use pannier_state::objects::Write;

impl Server {
    /// Proposes the change and returns its index.
    pub async fn change_security(&self, change: SecurityChange) -> Result<u64, ServerError> {
        Ok(self.propose(Command::ChangeSecurity { change }).await?.index)
    }

    /// Decides whether `POST /v1/acl/bootstrap` will work. Called before the security of a new cluster is initialized, possibly again after
    /// a restart with another setting.
    pub async fn prepare_bootstrap(&self, is_open: bool) -> Result<(), ServerError> {
        let was_open = self.store().load().object::<AclBootstrap>(&()).is_some_and(|bootstrap| bootstrap.is_open);
        if is_open != was_open {
            self.propose(Write::put(AclBootstrap { is_open, ..AclBootstrap::default() }).into()).await?;
        }
        Ok(())
    }
}
