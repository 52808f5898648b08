//! The files that tell what a data directory holds. The configuration depends on them, so they are read before the directory is opened.

use std::path::Path;

/// The file with the version of the directory's layout.
pub const VERSION: &str = "version";

/// While this file is in the data directory, a start creates a cluster with the state in it.
pub const FETCHED_STATE: &str = "server/recovered-state";

/// The problem with a directory that Nomad uses. Both programs have `alloc`, `client` and `server` in theirs.
pub fn foreign_owner(path: &Path) -> Option<String> {
    let is_of_nomad = ["client/state.db", "server/raft/raft.db", "server/raft/peers.info"].iter().any(|file| path.join(file).exists());
    (is_of_nomad && !path.join(VERSION).exists())
        .then(|| format!("data_dir: {} has the state of Nomad, which pannier would damage: choose another directory", path.display()))
}
