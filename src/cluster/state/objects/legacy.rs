//! Node pools and namespaces are older than [`Command::WriteObjects`]. They keep their own commands, which older servers understand.

use super::write::Action;
use super::{AnyWrite, Write};
use crate::Command;

/// The oldest command that can express the write.
pub(super) fn command(write: AnyWrite) -> Command {
    match write {
        AnyWrite::NodePools(_, Write { action, check_index: None }) => match action {
            Action::Put(pool) => Command::UpsertNodePool { pool },
            Action::Delete(name) => Command::DeleteNodePool { name },
        },
        AnyWrite::Namespaces(_, Write { action, check_index: None }) => match action {
            Action::Put(namespace) => Command::UpsertNamespace { namespace },
            Action::Delete(name) => Command::DeleteNamespace { name },
        },
        write => Command::WriteObjects { writes: vec![write] },
    }
}
