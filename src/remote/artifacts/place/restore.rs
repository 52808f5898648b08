//! Restores the data of an allocation below `/`, which is a new directory: the process has changed its root.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, lchown, symlink};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, mknodat, utimensat};

use super::about;
use super::tree::make_directories;
use pannier_images::unpack::tar::{Entry, Kind, Reader};
use pannier_images::unpack::truncated;

pub fn unpack(input: File) -> io::Result<()> {
    let mut reader = Reader::new(BufReader::new(input));
    let mut directories = Vec::new();
    while let Some(entry) = reader.next_entry().map_err(truncated)? {
        create(&entry, &mut reader).map_err(|error| about(&entry.path, &error))?;
        if entry.kind == Kind::Directory {
            directories.push(entry);
        }
    }
    // New entries change the time of a directory, and its mode may forbid them.
    directories.iter().rev().try_for_each(|entry| set_attributes(entry).map_err(|error| about(&entry.path, &error)))
}

fn create(entry: &Entry, data: &mut Reader<impl Read>) -> io::Result<()> {
    let path = &entry.path;
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        make_directories(parent, None)?;
    }
    match entry.kind {
        Kind::Directory => return make_directories(path, None),
        Kind::HardLink => return fs::hard_link(&entry.target, path),
        // Older releases send devices, which do not work in an allocation's directories.
        Kind::CharDevice | Kind::BlockDevice => return Ok(()),
        Kind::File => {
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
            data.write_data(entry, &mut file).map_err(truncated)?;
        }
        Kind::Symlink => symlink(&entry.target, path)?,
        Kind::Fifo => mknodat(CWD, path, FileType::Fifo, Mode::RUSR, 0)?,
    }
    set_attributes(entry)
}

/// The owner is set first, because changing it clears the set-user-id bits. Without root, all files belong to the agent's user.
fn set_attributes(entry: &Entry) -> io::Result<()> {
    let is_root = rustix::process::geteuid().is_root();
    if is_root {
        lchown(&entry.path, Some(entry.uid), Some(entry.gid))?;
    }
    if entry.kind != Kind::Symlink {
        fs::set_permissions(&entry.path, Permissions::from_mode(if is_root { entry.mode } else { entry.mode & 0o1777 }))?;
    }
    let time = Timespec { tv_sec: entry.modified.seconds, tv_nsec: entry.modified.nanoseconds.into() };
    Ok(utimensat(CWD, &entry.path, &Timestamps { last_access: time, last_modification: time }, AtFlags::SYMLINK_NOFOLLOW)?)
}
