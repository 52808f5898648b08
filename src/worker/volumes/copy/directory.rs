//! Operations on one name in an open directory. None of them follows a link.

use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, chmodat, openat, unlinkat};
use rustix::io::Errno;

pub fn open_root(path: &Path) -> io::Result<File> {
    Ok(openat(CWD, path, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Does not block, even if the name has become a pipe.
pub fn open(directory: &File, name: &OsStr, flags: OFlags) -> io::Result<File> {
    let always = OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
    let mode = if flags.contains(OFlags::CREATE) { Mode::RUSR | Mode::WUSR } else { Mode::empty() };
    Ok(openat(directory, name, flags | always, mode)?.into())
}

pub fn status(directory: &File, name: &OsStr) -> io::Result<Metadata> {
    open(directory, name, OFlags::PATH)?.metadata()
}

/// The entries in ascending order.
pub fn names(directory: &File) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(OsStr::from_bytes(name).to_owned());
        }
    }
    names.sort();
    Ok(names)
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Without root, the mode of an earlier pass may forbid changes. The name must not be a link; only the receiver writes its tree.
pub fn make_writable(directory: &File, name: &OsStr) -> io::Result<()> {
    if is_root() { Ok(()) } else { Ok(chmodat(directory, name, Mode::RWXU, AtFlags::empty())?) }
}

/// Removes an entry with everything below it, if it exists. Like `files::removal`, it enters no mount; unlike that, it needs no path.
pub fn remove(directory: &File, name: &OsStr) -> io::Result<()> {
    match unlinkat(directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR) => {
            if let result @ (Ok(()) | Err(Errno::BUSY)) = unlinkat(directory, name, AtFlags::REMOVEDIR) {
                return Ok(result?);
            }
            make_writable(directory, name)?;
            let below = open(directory, name, OFlags::DIRECTORY)?;
            names(&below)?.iter().try_for_each(|name| remove(&below, name))?;
            Ok(unlinkat(directory, name, AtFlags::REMOVEDIR)?)
        }
        Err(error) => Err(error.into()),
    }
}
