//! Gives QEMU access to the device for tap interfaces.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use super::give;
use crate::shim::plan::Credentials;
use pannier_isolation::plan::DevicePlan;

const DEVICE: &str = "/dev/net/tun";
const MAJOR: u64 = 10;
const MINOR: u64 = 200;

/// Returns a device file that `user` can open. If the node's file is only for root, another one is created in `dir`. This is safe: a user can attach
/// only to interfaces that belong to this user.
pub fn device(dir: &Path, user: Option<&Credentials>) -> io::Result<DevicePlan> {
    let is_open = fs::metadata(DEVICE).is_ok_and(|device| device.mode() & 0o006 == 0o006);
    let source = if is_open || user.is_none() { PathBuf::from(DEVICE) } else { own(&dir.join("tun"), user)? };
    Ok(DevicePlan { source, destination: DEVICE.into() })
}

fn own(path: &Path, user: Option<&Credentials>) -> io::Result<PathBuf> {
    mknod(path, SFlag::S_IFCHR, Mode::S_IRUSR | Mode::S_IWUSR, makedev(MAJOR, MINOR))?;
    // Fails if the file system is mounted with `nodev`.
    OpenOptions::new().read(true).write(true).open(path)?;
    give(path, user)?;
    Ok(path.to_owned())
}
