//! Checks, before each use, that a path still leads to the data of its volume. All functions block.

use std::fs;
use std::path::PathBuf;

use crate::config::NodeConfig;
use crate::shared::Shared;
use pannier_model::volume::MKDIR_PLUGIN;
use pannier_model::{Volume, VolumeId};
use pannier_volumes::{VolumeError, disk, identity};

/// Returns the directory of a volume that was ready. `path` is where it was found last.
pub(super) fn volume(shared: &Shared, volume: &Volume, path: PathBuf) -> Result<PathBuf, VolumeError> {
    if volume.conflict.is_some() || shared.volumes.records.are_newer_than(volume) {
        return Err(VolumeError::StateIsOlder(path));
    }
    if *volume.plugin == *MKDIR_PLUGIN {
        return shared.config.volume_store().in_use(volume.id, volume.copy);
    }
    identity::check(&path, &identity_record(&shared.config, volume.id)).map(|()| path)
}

/// Checks a `host_volume` of the node's configuration. It fails while the disk of that path is not mounted, so the task waits.
pub(super) fn configured(config: &NodeConfig, name: &str) -> Result<(), VolumeError> {
    let Some(volume) = config.host_volumes.get(name) else { return Ok(()) };
    let record = config.client_dir().join("host-volume-identities").join(format!("{}.mount", name.replace('/', "%2F")));
    disk::check_mounted(&PathBuf::from(&*volume.path), &record)
}

pub(super) fn identity_record(config: &NodeConfig, id: VolumeId) -> PathBuf {
    config.client_dir().join("host-volume-identities").join(id.to_string())
}

/// The source of a mount must have no links in its path.
pub(super) fn real_path(path: PathBuf) -> PathBuf {
    fs::canonicalize(&path).unwrap_or(path)
}
