//! Limits the disk space of directories with the kernel's project quotas. Writes beyond the limit fail.
//!
//! This works on ext4 (created with `-O quota,project`) and xfs if they are mounted with the option `prjquota`. On ext4, the limit does not
//! apply to processes with CAP_SYS_RESOURCE. Needs Linux 5.14.
#![allow(unsafe_code)] // These calls have no wrapper that takes descriptors.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::libc::{self, c_int, c_long, c_ulong};
use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};

const PROJECT_QUOTA: c_int = 2;
const BLOCK: u64 = 1024;

/// New files inherit the project of their directory.
const INHERITS: u32 = 0x200;

/// `FS_IOC_FSGETXATTR` and `FS_IOC_FSSETXATTR`.
const GET_ATTRIBUTES: c_ulong = 0x801C_581F;
const SET_ATTRIBUTES: c_ulong = 0x401C_5820;

/// The kernel's `struct fsxattr`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Attributes {
    flags: u32,
    extent_size: u32,
    extents: u32,
    project: u32,
    copy_extent_size: u32,
    padding: [u8; 8],
}

/// A project: a group of files with a common quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Project(u32);

impl Project {
    /// Derives a project from a random id. Small project numbers are left to the operator.
    pub fn of(id: u128) -> Self {
        Self(1 << 31 | id as u32)
    }

    /// The project of a directory whose size was limited with [`Self::limit`].
    pub fn of_directory(directory: &Path) -> Option<Self> {
        let found = attributes(&File::open(directory).ok()?).ok()?;
        (found.flags & INHERITS != 0 && found.project >> 31 == 1).then_some(Self(found.project))
    }

    /// Limits the total size of all current and future files in `directory` to `size` bytes. `false` if the file system has no project
    /// quotas.
    pub fn limit(self, directory: &Path, size: u64) -> io::Result<bool> {
        let file = File::open(directory)?;
        if quota(&file, libc::Q_GETQUOTA, 0, &mut none()).is_err() {
            return Ok(false);
        }
        let mut wanted = none();
        (wanted.dqb_bhardlimit, wanted.dqb_bsoftlimit, wanted.dqb_valid) = (size / BLOCK, size / BLOCK, libc::QIF_BLIMITS);
        quota(&file, libc::Q_SETQUOTA, self.0, &mut wanted)?;
        self.take(directory)?;
        Ok(true)
    }

    /// Assigns `path` and everything below it to this project. Files can be moved only between directories of the same project.
    pub fn take(self, path: &Path) -> io::Result<()> {
        // Without O_NONBLOCK, opening a FIFO would wait for a writer.
        let file = OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
        let is_dir = file.metadata()?.is_dir();
        // The secrets of tasks use no disk space.
        if fstatfs(&file)?.filesystem_type() == TMPFS_MAGIC {
            return Ok(());
        }
        let mut changed = attributes(&file)?;
        if changed.project == self.0 {
            return Ok(());
        }
        changed.project = self.0;
        changed.flags |= if is_dir { INHERITS } else { 0 };
        // SAFETY: the call reads a structure of this size, which outlives it.
        done(unsafe { libc::ioctl(file.as_raw_fd(), SET_ATTRIBUTES as _, &raw const changed) }.into())?;
        if is_dir {
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                // Other kinds of files use no space.
                if kind.is_dir() || kind.is_file() {
                    self.take(&entry.path())?;
                }
            }
        }
        Ok(())
    }

    /// Removes the limit after the project's files are deleted. `path` is any path on the same file system.
    pub fn forget(self, path: &Path) -> io::Result<()> {
        let mut nothing = none();
        nothing.dqb_valid = libc::QIF_BLIMITS;
        quota(&File::open(path)?, libc::Q_SETQUOTA, self.0, &mut nothing)
    }
}

fn none() -> libc::dqblk {
    // SAFETY: the structure contains only numbers, for which zero is valid.
    unsafe { std::mem::zeroed() }
}

fn quota(file: &File, command: c_int, project: u32, values: &mut libc::dqblk) -> io::Result<()> {
    let command = command << 8 | PROJECT_QUOTA;
    // SAFETY: the kernel reads or writes one structure of this type, which outlives the call.
    done(unsafe { libc::syscall(libc::SYS_quotactl_fd, file.as_raw_fd(), command, project, std::ptr::from_mut(values)) })
}

fn attributes(file: &File) -> io::Result<Attributes> {
    let mut found = Attributes::default();
    // SAFETY: the call writes a structure of this size, which outlives it.
    done(unsafe { libc::ioctl(file.as_raw_fd(), GET_ATTRIBUTES as _, &raw mut found) }.into())?;
    Ok(found)
}

fn done(result: c_long) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
