//! The content of a directory as a tar archive, with owners, permissions and times.

use std::fs::{self, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Component, Path, PathBuf};

/// The directory itself is the entry `.`. Links are not followed. Sockets, pipes and devices have no content, and are left out.
pub fn write(directory: &Path, output: &mut dyn Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    let mut open = vec![PathBuf::from(".")];
    while let Some(name) = open.pop() {
        let path = directory.join(&name);
        let about = |error: io::Error| io::Error::new(error.kind(), format!("{name:?}: {error}"));
        let kind = fs::symlink_metadata(&path).map_err(about)?.file_type();
        if kind.is_file() || kind.is_dir() || kind.is_symlink() {
            archive.append_path_with_name(&path, &name).map_err(about)?;
        }
        if kind.is_dir() {
            for entry in fs::read_dir(&path).map_err(about)? {
                open.push(name.join(entry?.file_name()));
            }
        }
    }
    archive.into_inner()?.flush()
}

/// Only root can keep the owners.
pub fn read(input: &mut dyn Read, directory: &Path, keeps_owners: bool) -> io::Result<()> {
    let mut archive = tar::Archive::new(input);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(keeps_owners);
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (name, header) = (entry.path()?.into_owned(), entry.header().clone());
        if name.components().all(|part| part == Component::CurDir) {
            if keeps_owners {
                chown(directory, header.uid()?.try_into().ok(), header.gid()?.try_into().ok())?;
            }
            directories.push((directory.to_owned(), header.mode()?));
        } else if matches!(header.entry_type(), tar::EntryType::Fifo | tar::EntryType::Char | tar::EntryType::Block) {
            // It would become an ordinary file.
        } else if !entry.unpack_in(directory).map_err(|error| io::Error::other(format!("{name:?}: {error}")))? {
            return Err(io::Error::other(format!("{name:?} leads out of the directory")));
        } else if header.entry_type().is_dir() && !keeps_owners && name.is_relative() {
            // Without root, a directory must be writable until it has its files.
            fs::set_permissions(directory.join(&name), Permissions::from_mode(0o700))?;
            directories.push((directory.join(name), header.mode()?));
        }
    }
    directories.into_iter().rev().try_for_each(|(path, mode)| fs::set_permissions(path, Permissions::from_mode(mode & 0o7777)))
}
