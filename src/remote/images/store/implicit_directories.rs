//! Sets the attributes of directories that a layer contains only implicitly.
//!
//! In a container, the uppermost layer that has a directory determines its owner and mode. Some builders omit directories from a layer's
//! archive. So a layer with only `tmp/x` must not remove the sticky bit of `/tmp`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use pannier_files::confined::{self, Links};
use rustix::fs::{AtFlags, CWD, Gid, Mode, Timespec, Timestamps, Uid, chmodat, chownat, fstat, utimensat};

/// Copies the attributes of `directories` in `layer` from the uppermost of the `lower` layers (lowest first) that has them.
pub fn adopt(layer: &Path, directories: impl IntoIterator<Item = PathBuf>, lower: &[PathBuf]) -> io::Result<()> {
    let lower = lower.iter().rev().map(File::open).collect::<io::Result<Vec<_>>>()?;
    for directory in directories {
        let relative = directory.strip_prefix("/").unwrap_or(&directory);
        let relative = if relative.as_os_str().is_empty() { Path::new(".") } else { relative };
        if let Some(found) = find(&lower, relative)? {
            copy(&found, layer, relative)?;
        }
    }
    Ok(())
}

fn find(lower: &[File], path: &Path) -> io::Result<Option<File>> {
    for layer in lower {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        match confined::open_at(layer, path, flags, nix::sys::stat::Mode::empty(), Links::InRoot) {
            Ok(found) => return Ok(Some(found.into())),
            Err(Errno::ENOENT) => {}
            // A whiteout, a file or a link. It hides the directory in the layers below.
            Err(Errno::ENOTDIR | Errno::ELOOP) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// `relative` contains no symbolic links, since unpacking the layer created a directory there.
fn copy(from: &File, layer: &Path, relative: &Path) -> io::Result<()> {
    let stat = fstat(from)?;
    let path = layer.join(relative);
    chownat(CWD, &path, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)), AtFlags::SYMLINK_NOFOLLOW)?;
    chmodat(CWD, &path, Mode::from_raw_mode(stat.st_mode), AtFlags::empty())?;
    let time = Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec.try_into().unwrap_or(0) };
    Ok(utimensat(CWD, &path, &Timestamps { last_access: time, last_modification: time }, AtFlags::SYMLINK_NOFOLLOW)?)
}
