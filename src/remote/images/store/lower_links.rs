//! Creates the hard links of a layer whose targets are in the layers below it.
//!
//! The process that unpacks a layer sees no other layer. It leaves an empty file in the place of such a link.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{File, FileTimes};
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use rustix::fs::{AtFlags, FileType, linkat, statat, unlinkat};

use crate::error::Cause;
use pannier_files::confined::{self, Links};

/// `links`: absolute paths in `layer`, with their targets. `lower`: the layers below, lowest first.
pub fn create(layer: &Path, links: &BTreeMap<PathBuf, PathBuf>, lower: &[PathBuf]) -> Result<(), Cause> {
    for (path, target) in links {
        let missing = || Cause::Invalid(format!("{path:?} is a hard link to {target:?}, which is not in the layer or a file below it"));
        let (source, source_name) = find(lower, target)?.ok_or_else(missing)?;
        let (directory, name) = open_parent(layer, path)?.ok_or_else(missing)?;
        let modified = directory.metadata()?.modified()?;
        unlinkat(&directory, name, AtFlags::empty()).map_err(io::Error::from)?;
        linkat(&source, source_name, &directory, name, AtFlags::empty()).map_err(io::Error::from)?;
        directory.set_times(FileTimes::new().set_modified(modified))?;
    }
    Ok(())
}

/// The directory and the name of `target` in the uppermost layer that has it. `None` also if it is a directory or was removed.
fn find<'a>(lower: &[PathBuf], target: &'a Path) -> io::Result<Option<(File, &'a OsStr)>> {
    for layer in lower.iter().rev() {
        let (directory, name) = match open_parent(layer, target) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        match statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => {
                let is_file = matches!(FileType::from_raw_mode(stat.st_mode), FileType::RegularFile | FileType::Symlink);
                return Ok(is_file.then_some((directory, name)));
            }
            Err(rustix::io::Errno::NOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// Resolves the directory of `path` within the layer. `None`: something else is in its place.
fn open_parent<'a>(layer: &Path, path: &'a Path) -> io::Result<Option<(File, &'a OsStr)>> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY;
    match confined::open_at(File::open(layer)?, parent, flags, nix::sys::stat::Mode::empty(), Links::InRoot) {
        Ok(directory) => Ok(Some((directory.into(), name))),
        Err(Errno::ENOTDIR | Errno::ELOOP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
