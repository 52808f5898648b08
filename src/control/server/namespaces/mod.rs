//! Creates and deletes namespaces, so that a deleted one passes nothing on to a new one of its name.
//!
//! Data and settings prevent the deletion. History in the state is removed. History on disks stays until it expires, and queries leave it
//! out. These checks are not part of `apply`, whose results must be the same in every release.

mod remains;

use crate::autopilot::may_prepare_project;
use crate::{Server, ServerError};
use pannier_model::Text;
use pannier_model::namespace::{Namespace, NamespaceDeletion};
use pannier_state::objects::{NamespaceWrite, Write};
use pannier_state::{Command, Rejection, Reply};
use pannier_util::clock::Timestamp;

/// Controllers change and remove some of the same rows.
const MAX_CONFLICTS: usize = 5;

impl Server {
    /// Proposes the command of a request, with the further steps that it needs if it creates or deletes a namespace.
    pub(crate) async fn propose_requested(&self, command: Command) -> Result<Reply, ServerError> {
        match command.namespace_write() {
            Some(NamespaceWrite::Delete { name, check_index }) => return Box::pin(self.delete_namespace(name, check_index)).await,
            Some(NamespaceWrite::Put { name }) => Box::pin(self.free_namespace_name(&name)).await?,
            None if may_prepare_project(&command) => self.record_level_before_volume().await?,
            None => {}
        }
        self.propose(command).await
    }

    async fn delete_namespace(&self, name: Text, check_index: Option<u64>) -> Result<Reply, ServerError> {
        remains::check_deletion(&self.store().load(), &name)?;
        let deletion = Write::<Namespace>::delete(name.clone()).if_index(check_index);
        let record = NamespaceDeletion { name: name.clone(), at: Timestamp::now(), create_index: 0, modify_index: 0 };
        let command = Command::WriteObjects { writes: vec![deletion.into(), Write::put(record).into()] };
        let reply = self.propose(command).await?;
        if let Err(error) = Box::pin(self.remove_namespace_history(&name)).await {
            tracing::warn!(namespace = &*name, %error, "the history of a deleted namespace stays until it expires or the name is used again");
        }
        Ok(reply)
    }

    /// Completes the deletion of an earlier namespace. Its tasks may have been stopping, or an older release may have deleted it.
    async fn free_namespace_name(&self, name: &Text) -> Result<(), ServerError> {
        remains::check_creation(&self.store().load(), name)?;
        Box::pin(self.remove_namespace_history(name)).await
    }

    async fn remove_namespace_history(&self, name: &Text) -> Result<(), ServerError> {
        let mut conflicts = 0;
        'attempt: loop {
            let commands = remains::removals(&self.store().load(), name);
            for command in commands {
                match self.propose_preparation(command).await {
                    Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) if conflicts < MAX_CONFLICTS => {
                        conflicts += 1;
                        continue 'attempt;
                    }
                    outcome => outcome?,
                }
            }
            return Ok(());
        }
    }
}
