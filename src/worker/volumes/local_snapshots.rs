//! The repositories with the local snapshots of volumes. They are outside of the copies, so that a restore leaves them.
//!
//! Each is `host_volumes/local-snapshots/ID`, which only the agent's user can read. It is deleted with the volume's data.

use std::path::PathBuf;

use crate::error::VolumeError;
use crate::store::{Store, make, names, remove, rename};
use pannier_model::VolumeId;

const REMOVING: &str = ".removing";

impl Store {
    /// It has a repository for each volume with snapshots, named by the volume's id. It need not exist.
    pub fn local_snapshots(&self) -> PathBuf {
        self.root().join("local-snapshots")
    }

    pub fn make_local_snapshots(&self) -> Result<(), VolumeError> {
        self.make_root()?;
        make(&self.local_snapshots())
    }

    /// The volumes that have a repository, or the rest of one.
    pub fn volumes_with_snapshots(&self) -> Vec<VolumeId> {
        names(&self.local_snapshots()).iter().filter_map(|name| name.trim_end_matches(REMOVING).parse().ok()).collect()
    }

    /// The repository is renamed first, so that a part of it is never taken for the whole.
    pub fn remove_local_snapshots(&self, id: VolumeId) -> Result<(), VolumeError> {
        self.check_disk()?;
        let name = format!("{id}{REMOVING}");
        remove(&self.local_snapshots().join(&name))?;
        let repository = self.local_snapshots().join(id.to_string());
        if repository.exists() { remove(&rename(&repository, &name)?) } else { Ok(()) }
    }
}
