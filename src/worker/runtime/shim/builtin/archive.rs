//! Fills a volume from a tar archive. An import has no effect until it is committed.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use pannier_files::removal::remove_tree;
use pannier_files::tar_tree;

/// The directory in the volume that has an import before its commit.
const STAGE: &str = ".pannier-import";

pub(super) fn unpack(directory: &Path, replaces: bool, mut input: impl Read) -> io::Result<()> {
    let stage = directory.join(STAGE);
    if stage.exists() {
        remove_tree(&stage)?;
    }
    if !replaces && fs::read_dir(directory)?.next().is_some() {
        return Err(io::Error::other("the volume has files; -replace deletes them when the new ones have arrived"));
    }
    fs::create_dir(&stage)?;
    let unpacked = copy_attributes(directory, &stage).and_then(|()| tar_tree::read(&mut input, &stage, true));
    // The sender may still write the padding of the archive.
    unpacked.and_then(|()| io::copy(&mut input, &mut io::sink()).map(drop)).or_else(|error| remove_tree(&stage).and(Err(error)))
}

pub(super) fn commit(directory: &Path) -> io::Result<()> {
    let (stage, volume) = (directory.join(STAGE), File::open(directory)?);
    let new: Vec<_> = fs::read_dir(&stage)?.collect::<io::Result<_>>()?;
    // The old files go only when the new ones are on the disk.
    nix::unistd::syncfs(&volume)?;
    for entry in fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?.into_iter().filter(|entry| entry.file_name() != STAGE) {
        if entry.file_type()?.is_dir() { remove_tree(entry.path()) } else { fs::remove_file(entry.path()) }?;
    }
    new.iter().try_for_each(|entry| fs::rename(entry.path(), directory.join(entry.file_name())))?;
    copy_attributes(&stage, directory)?;
    fs::remove_dir(stage)?;
    volume.sync_all()
}

fn copy_attributes(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs::metadata(from)?;
    chown(to, Some(found.uid()), Some(found.gid()))?;
    fs::set_permissions(to, found.permissions())
}
