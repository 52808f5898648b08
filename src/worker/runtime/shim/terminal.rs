//! Opens a pseudo-terminal in the task's own `/dev/pts`, so that programs can find the name of their terminal.
#![allow(unsafe_code)] // The ioctls of terminals have no safe wrapper in nix 0.31.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use nix::libc;
use nix::sys::stat::makedev;

use crate::exec::WindowSize;

/// The device number of `/dev/ptmx`.
const PTMX: (u64, u64) = (5, 2);

/// Makes it the controlling terminal of the session that this process leads.
pub fn make_controlling(terminal: impl AsFd) -> io::Result<()> {
    // SAFETY: the call takes a number.
    let made = unsafe { libc::ioctl(terminal.as_fd().as_raw_fd(), libc::TIOCSCTTY, 0) };
    if made < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Opens a pair: the shim's end and the program's.
pub fn open(size: WindowSize) -> io::Result<(File, File)> {
    let ours = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NOCTTY).open("/dev/ptmx")?;
    // The task may have replaced the file.
    if ours.metadata()?.rdev() != makedev(PTMX.0, PTMX.1) {
        return Err(io::Error::other("the task's /dev/ptmx is no terminal multiplexer"));
    }
    let unlocked: libc::c_int = 0;
    // SAFETY: the call reads one integer, which outlives it.
    if unsafe { libc::ioctl(ours.as_raw_fd(), libc::TIOCSPTLCK, &raw const unlocked) } < 0 {
        return Err(io::Error::last_os_error());
    }
    // The other end is opened by the descriptor, since the task controls the path.
    // SAFETY: the call takes flags, and returns a new descriptor or -1.
    let theirs = unsafe { libc::ioctl(ours.as_raw_fd(), libc::TIOCGPTPEER, libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC) };
    if theirs < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and nothing else owns it.
    let theirs = File::from(unsafe { OwnedFd::from_raw_fd(theirs) });
    size.set(&ours)?;
    Ok((ours, theirs))
}
