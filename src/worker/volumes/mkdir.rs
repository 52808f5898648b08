//! The built-in plugin: a volume is a directory of the [`Store`].
//!
//! The capacity of such a volume is its `capacity_min`, or without that its `capacity_max`. It can grow, and shrink to the size of its
//! data; a volume of another plugin can only grow. With the parameter `mode`, `uid` or `gid`, an empty volume gets neither the image's
//! files nor the task's user. Removing such a parameter leaves the directory as it is.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use crate::error::{VolumeError, failed};
use crate::store::{Store, sync};
use pannier_model::{Text, VolumeId};

/// The version in the attributes of a node.
pub const VERSION: &str = "0.0.1";

const DEFAULT_MODE: u32 = 0o700;

/// The parameters of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    mode: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
}

impl Options {
    /// Skips other parameters. The API warns about them.
    pub fn parse(parameters: &BTreeMap<Text, Text>) -> Result<Self, VolumeError> {
        let mut options = Self::default();
        for (name, value) in parameters {
            let (field, number, expected) = match &**name {
                "mode" => (&mut options.mode, u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o7777), "octal, such as \"0755\""),
                "uid" => (&mut options.uid, value.parse().ok(), "a number"),
                "gid" => (&mut options.gid, value.parse().ok(), "a number"),
                _ => {
                    tracing::warn!(parameter = %name, "the plugin mkdir has no such parameter, only mode, uid and gid");
                    continue;
                }
            };
            *field = Some(number.ok_or_else(|| VolumeError::Parameter(format!("the parameter {name} must be {expected}, not {value:?}")))?);
        }
        Ok(options)
    }
}

/// Makes an empty copy, unless one is staged. A copy that exists stays as it is.
pub fn create(store: &Store, id: VolumeId, copy: u32, options: Options) -> Result<PathBuf, VolumeError> {
    if let Ok(path) = store.existing(id, copy) {
        return Ok(path);
    }
    let staging = store.stage(id, copy)?;
    chown(&staging, options.uid, options.gid).map_err(failed("change the owner of", &staging))?;
    let mode = Permissions::from_mode(options.mode.unwrap_or(DEFAULT_MODE));
    fs::set_permissions(&staging, mode).map_err(failed("change the mode of", &staging))?;
    sync(&staging)?;
    store.commit_synced(id, copy)
}

/// Applies the options that differ from `before` to the directory, but not to its content. What a task has set otherwise stays.
pub fn change(path: &Path, before: Options, wanted: Options) -> Result<(), VolumeError> {
    let changed = |before: Option<u32>, wanted: Option<u32>| wanted.filter(|_| wanted != before);
    chown(path, changed(before.uid, wanted.uid), changed(before.gid, wanted.gid)).map_err(failed("change the owner of", path))?;
    if let Some(mode) = changed(before.mode, wanted.mode) {
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(failed("change the mode of", path))?;
    }
    sync(path)
}

/// Gives a volume to a user if it is empty and belongs to root.
pub fn give_if_new(path: &Path, uid: u32, gid: u32) -> Result<(), VolumeError> {
    let is_of_root = fs::metadata(path).is_ok_and(|found| found.uid() == 0);
    if is_of_root && crate::identity::is_empty(path) {
        chown(path, Some(uid), Some(gid)).map_err(failed("change the owner of", path))?;
    }
    Ok(())
}
