//! Keeps the directories of external plugins apart from all other data.
//!
//! A plugin chooses its paths. Many use the volume's name, which is unique neither among namespaces nor while a deleted volume is kept.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Known;
use pannier_model::volume::{MKDIR_PLUGIN, Volume, VolumeOperation};
use pannier_volumes::VolumeError;

pub(super) fn is_external(volume: &Volume) -> bool {
    volume.registered_path.is_none() && *volume.plugin != *MKDIR_PLUGIN
}

pub(super) fn is_purging(volume: &Volume) -> bool {
    volume.operation == Some(VolumeOperation::Purge)
}

impl Known {
    /// The volume of a plugin that has the name of the `new` one, and has data or was asked for earlier.
    pub(super) fn namesake(&self, new: &Volume) -> Option<&Arc<Volume>> {
        let is_earlier = |other: &Volume| !other.is_deleted() && (other.create_index, other.id) < (new.create_index, new.id);
        let mut others = self.volumes.iter().filter(|other| other.id != new.id && other.name == new.name && is_external(other));
        others.find(|other| other.path().is_some() || is_earlier(other))
    }

    /// Refuses a new volume before its plugin runs.
    pub(super) fn check_name(&self, new: &Volume) -> Result<(), VolumeError> {
        let Some(other) = self.namesake(new) else { return Ok(()) };
        let id = other.id.short();
        let (kind, way_out) = match other.is_deleted() {
            true => ("deleted volume", format!("remove that data with `pannier volume delete -purge {id}`")),
            false => ("volume", "another node".to_owned()),
        };
        let problem = format!("could give it the directory of the {kind} {id}, which has the same name: choose another name, or {way_out}");
        Err(VolumeError::Plugin { plugin: new.plugin.to_string(), problem })
    }

    /// Records the path that a plugin has returned, unless it has other data. `store` and `path` have no links.
    pub(super) fn reserve_path(&mut self, volume: &Volume, path: &Path, store: &Path) -> Result<(), VolumeError> {
        let owner = match self.overlapping(volume, path).next() {
            _ if overlap(path, store) => Some("the built-in volumes".to_owned()),
            other => other.map(|other| format!("the volume {}", other.id.short())),
        };
        if let Some(owner) = owner {
            let problem = format!("returned {}, which overlaps the data of {owner}: name directories by DHV_VOLUME_ID", path.display());
            return Err(VolumeError::Plugin { plugin: volume.plugin.to_string(), problem });
        }
        self.plugin_paths.insert(volume.id, path.to_owned());
        Ok(())
    }

    /// Whether the removal of a volume's `path` would remove data that has to stay.
    pub(super) fn is_needed(&self, volume: &Volume, path: &Path) -> bool {
        self.overlapping(volume, path).any(|other| !is_purging(other))
    }

    /// The other volumes that are at, above or below `path`.
    fn overlapping<'a>(&'a self, volume: &'a Volume, path: &'a Path) -> impl Iterator<Item = &'a Arc<Volume>> {
        self.volumes.iter().filter(move |other| {
            let named = other.path().or(other.registered_path.as_ref()).map(|named| Path::new(&**named));
            let reserved = self.plugin_paths.get(&other.id).map(PathBuf::as_path);
            other.id != volume.id && named.into_iter().chain(reserved).any(|theirs| overlap(path, theirs))
        })
    }
}

/// A restored volume has an empty path until its node has reported one.
pub(super) fn overlap(one: &Path, other: &Path) -> bool {
    other.is_absolute() && (one.starts_with(other) || other.starts_with(one))
}
