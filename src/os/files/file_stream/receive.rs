//! Writes the entries of a stream. Each file appears at once and whole.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown, symlink};
use std::path::{Component, Path, PathBuf};

use super::{DIRECTORY, END, FILE, LINK, MAX_PIECE, REMOVAL, at, below};

/// What the sender of a stream may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust {
    /// It may remove files, and write through links.
    Full,
    /// It may only write below the root.
    None,
}

/// Reads a stream into `root`. Returns the number of entries that changed something: a small file with the same content is left alone.
pub fn receive(input: &mut dyn Read, root: &Path, trust: Trust) -> io::Result<u64> {
    let mut changes = 0;
    loop {
        let [kind] = bytes(input)?;
        let mode = u32::from_be_bytes(bytes(input)?) & 0o777;
        let path = PathBuf::from(OsString::from_vec(piece(input)?));
        if kind == END {
            return Ok(changes);
        }
        let full = below(root, &path);
        let is_outside = path.components().any(|part| !matches!(part, Component::Normal(_)));
        let passes_link = || path.ancestors().skip(1).any(|parent| below(root, parent).components().as_path().is_symlink());
        if is_outside || (trust == Trust::None && (kind == REMOVAL || passes_link())) {
            return Err(at(&full, &io::Error::other("the path leads out of the destination, or through a link")));
        }
        let changed = match kind {
            DIRECTORY if full.is_dir() => Ok(false),
            DIRECTORY => make_parent(&full).and_then(|()| DirBuilder::new().mode(mode | 0o700).create(&full)).map(|()| true),
            FILE => file(input, &full, mode, trust),
            LINK => link(&PathBuf::from(OsString::from_vec(piece(input)?)), &full),
            REMOVAL => remove(&full),
            _ => Err(ErrorKind::InvalidData.into()),
        };
        changes += u64::from(changed.map_err(|error| at(&full, &error))?);
    }
}

fn file(input: &mut dyn Read, path: &Path, mode: u32, trust: Trust) -> io::Result<bool> {
    let first = piece(input)?;
    let mut next = if first.is_empty() { Vec::new() } else { piece(input)? };
    let old = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file);
    let is_alike = old.as_ref().is_some_and(|old| old.len() == first.len() as u64 && old.permissions().mode() & 0o777 == mode);
    if next.is_empty() && is_alike && fs::read(path).is_ok_and(|old| old == first) {
        return Ok(false);
    }
    replace(path, trust == Trust::Full && old.is_some(), &mut |temporary| {
        let mut file = File::create_new(temporary)?;
        // Many images start as root and then run as the owner of their files. Other users than root cannot give a file away.
        let _ = fchown(&file, old.as_ref().map(fs::Metadata::uid), old.as_ref().map(fs::Metadata::gid));
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(&first)?;
        while !next.is_empty() {
            file.write_all(&next)?;
            next = piece(input)?;
        }
        Ok(())
    })
}

fn link(target: &Path, path: &Path) -> io::Result<bool> {
    if fs::read_link(path).is_ok_and(|old| old == target) {
        return Ok(false);
    }
    replace(path, false, &mut |temporary| symlink(target, temporary))
}

/// Makes the entry beside `path`, and renames it. A file that is a mount point cannot be replaced, so it is overwritten if `may_overwrite`.
fn replace(path: &Path, may_overwrite: bool, make: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<bool> {
    make_parent(path)?;
    let temporary = path.with_file_name(format!(".pannier-{:016x}", pannier_util::random::random_u128() as u64));
    let replaced = make(&temporary).and_then(|()| match fs::rename(&temporary, path) {
        Err(error) if may_overwrite && error.kind() == ErrorKind::ResourceBusy => fs::copy(&temporary, path).map(drop),
        renamed => renamed,
    });
    // After a rename, it is already gone.
    let _ = fs::remove_file(&temporary);
    replaced.map(|()| true)
}

fn remove(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(false),
        found if found.as_ref().is_ok_and(fs::Metadata::is_dir) => crate::removal::remove_tree(path).map(|()| true),
        _ => fs::remove_file(path).map(|()| true),
    }
}

fn make_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}

fn bytes<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map_err(incomplete)?;
    Ok(bytes)
}

fn piece(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let length = u32::from_be_bytes(bytes(input)?);
    if u64::from(length) > MAX_PIECE {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut piece = vec![0; length as usize];
    input.read_exact(&mut piece).map_err(incomplete)?;
    Ok(piece)
}

fn incomplete(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::UnexpectedEof { io::Error::new(error.kind(), "the copy was interrupted") } else { error }
}
