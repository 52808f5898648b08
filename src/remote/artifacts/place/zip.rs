//! Zip archives.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use zip::result::ZipError;
use zip::{System, ZipArchive};

use super::tree::Tree;
use super::{Limited, Placement, Size, about, check_count, too_large};
use pannier_images::unpack::tar::invalid;

const MAX_LINK: u64 = 4096;

/// Takes the sizes that the archive states.
pub fn measure(input: File, tree: &mut Tree, placement: &Placement) -> io::Result<Size> {
    let mut archive = ZipArchive::new(input).map_err(damaged)?;
    check_count(archive.len() as u64, placement)?;
    let mut size = Size::default();
    for index in 0..archive.len() {
        let entry = archive.by_index(index).map_err(damaged)?;
        if entry.size() > placement.max_bytes {
            return Err(too_large(placement.max_bytes));
        }
        let name = entry.name().map_err(damaged)?.replace('\\', "/");
        if tree.select(Path::new(&name), entry.is_dir())?.is_some() {
            size.add(entry.size());
        }
    }
    Ok(size)
}

pub fn unpack(input: File, tree: &mut Tree, placement: &Placement) -> io::Result<()> {
    let mut archive = ZipArchive::new(input).map_err(damaged)?;
    check_count(archive.len() as u64, placement)?;
    let mut left = placement.max_bytes;
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index).map_err(damaged)?;
        // Windows has no modes, and PowerShell separates directories by backslashes.
        let is_from_windows = matches!(entry.system(), System::Dos);
        let name = entry.name().map_err(damaged)?.into_owned();
        let name = if is_from_windows { name.replace('\\', "/") } else { name };
        let Some(path) = tree.select(Path::new(&name), entry.is_dir())? else { continue };
        let mode = entry.unix_mode().filter(|mode| mode & 0o777 != 0 && !is_from_windows);
        let placed = if entry.is_dir() {
            tree.directory(&path, mode.unwrap_or(0o755))
        } else if entry.is_symlink() {
            let mut target = String::new();
            entry.by_ref().take(MAX_LINK).read_to_string(&mut target).and_then(|_| tree.symlink(&path, Path::new(&target)))
        } else {
            let write = |file: &mut File| -> io::Result<()> {
                let count = io::copy(&mut Limited::new(&mut entry, left), file)?;
                left = left.checked_sub(count).ok_or_else(|| too_large(placement.max_bytes))?;
                Ok(())
            };
            match mode {
                Some(mode) => tree.file(&path, mode, write),
                None => tree.file_without_mode(&path, write),
            }
        };
        placed.map_err(|error| about(Path::new(&name), &error))?;
    }
    Ok(())
}

fn damaged(error: ZipError) -> io::Error {
    match error {
        ZipError::Io(error) => error,
        error => invalid(format!("it is not a zip archive that can be read: {error}")),
    }
}
