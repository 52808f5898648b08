//! The feed of the cluster network. A node asks any server for what has changed since the version that it has.

use serde::{Deserialize, Serialize};

use pannier_codec::Persisted;
use pannier_model::cluster_network::{Table, TableChange};

/// The default asks for the whole table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedVersion {
    /// A random number for the server's list of changes. With that of another list, the node gets the whole table.
    pub feed: u64,
    /// The number of changes in that list so far.
    pub position: u64,
    /// The index of the state that the table was derived from. No server answers with an older one.
    pub index: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkUpdate {
    /// The version for the next request.
    pub version: FeedVersion,
    /// Whether the changes start from an empty table.
    pub is_complete: bool,
    pub changes: Vec<TableChange>,
}

/// A node keeps its table on disk as a complete update.
impl Persisted for NetworkUpdate {
    const KIND: u8 = 45;
    const VERSION: u16 = 1;
}

impl NetworkUpdate {
    pub fn whole(version: FeedVersion, table: &Table) -> Self {
        Self { version, is_complete: true, changes: table.entries() }
    }

    pub fn apply_to(self, table: &mut Table) {
        if self.is_complete {
            *table = Table::default();
        }
        self.changes.into_iter().for_each(|change| table.apply(change));
    }
}
