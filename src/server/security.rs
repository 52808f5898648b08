//! Changes to the cluster's tokens, members and authorities.

use super::{Server, ServerError};
use pannier_model::security::SecurityChange;
use pannier_state::Command;

impl Server {
    /// Proposes the change and returns its index.
    pub async fn change_security(&self, change: SecurityChange) -> Result<u64, ServerError> {
        Ok(self.propose(Command::ChangeSecurity { change }).await?.index)
    }
}
