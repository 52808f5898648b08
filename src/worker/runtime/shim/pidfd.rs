//! Process file descriptors: they keep referring to the same process even if its pid is reused, and report the exit status even to
//! processes that are not its parent.
#![allow(unsafe_code)] // pidfd_open, pidfd_send_signal and PIDFD_GET_INFO have no safe wrapper in nix 0.31.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use nix::libc;

/// `PIDFD_INFO_EXIT`: the bit of `mask` that requests the exit code, since Linux 6.15.
const INFO_EXIT: u64 = 1 << 3;

/// The first version of the kernel's `struct pidfd_info`.
#[repr(C)]
#[derive(Default)]
struct PidfdInfo {
    mask: u64,
    cgroup_id: u64,
    /// pid, tgid, ppid and eight user and group ids.
    ids: [u32; 11],
    exit_code: i32,
}

/// `_IOWR(0xFF, 11, struct pidfd_info)`.
const PIDFD_GET_INFO: libc::c_ulong = (3 << 30) | ((size_of::<PidfdInfo>() as libc::c_ulong) << 16) | (0xFF << 8) | 11;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitStatus {
    Code(i32),
    Signal(i32),
}

impl ExitStatus {
    /// Converts a status of `wait(2)`.
    pub fn from_wait_status(status: i32) -> Self {
        if libc::WIFSIGNALED(status) { Self::Signal(libc::WTERMSIG(status)) } else { Self::Code(libc::WEXITSTATUS(status)) }
    }
}

/// A handle to a process.
#[derive(Debug)]
pub struct Pidfd(OwnedFd);

impl Pidfd {
    /// Fails with ESRCH if the process does not exist.
    pub fn open(pid: i32) -> io::Result<Self> {
        // SAFETY: the call takes two integers, and returns a new descriptor (with close-on-exec) or -1.
        let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
        let fd = libc::c_int::try_from(fd).ok().filter(|fd| *fd >= 0).ok_or_else(io::Error::last_os_error)?;
        // SAFETY: the descriptor is new, and nothing else owns it.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    pub(super) fn from_owned(fd: OwnedFd) -> Self {
        Self(fd)
    }

    pub fn signal(&self, signal: i32) -> io::Result<()> {
        let no_info = std::ptr::null::<libc::siginfo_t>();
        // SAFETY: the descriptor is open. A null siginfo is allowed and means the defaults of kill(2).
        let sent = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, self.0.as_raw_fd(), signal, no_info, 0) };
        if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    /// The exit status of a process. `None`: the process has not been reaped yet. Fails before Linux 6.15, which does not report the
    /// status.
    pub fn exit_status(&self) -> io::Result<Option<ExitStatus>> {
        let mut info = PidfdInfo { mask: INFO_EXIT, ..PidfdInfo::default() };
        // SAFETY: `info` has the layout and size that are encoded in the request's number, and outlives the call.
        let done = unsafe { libc::ioctl(self.0.as_raw_fd(), PIDFD_GET_INFO, &raw mut info) };
        if done < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok((info.mask & INFO_EXIT != 0).then(|| ExitStatus::from_wait_status(info.exit_code)))
    }
}

/// Reaps an ended child of this process without waiting. Unlike nix's `waitpid`, it also handles children that were ended by a real-time
/// signal.
pub fn reap_any() -> Option<(i32, ExitStatus)> {
    let mut status = 0;
    // SAFETY: the call writes one integer, which outlives it.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
    (pid > 0).then(|| (pid, ExitStatus::from_wait_status(status)))
}

impl AsFd for Pidfd {
    /// The descriptor is readable when the process has ended.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn the_layout_is_the_kernels() {
        assert_eq!(size_of::<PidfdInfo>(), 64);
        assert_eq!(ExitStatus::from_wait_status(7 << 8), ExitStatus::Code(7));
        assert_eq!(ExitStatus::from_wait_status(9), ExitStatus::Signal(9));
        assert_eq!(ExitStatus::from_wait_status(11 | 0x80), ExitStatus::Signal(11), "with a core dump");
    }

    #[test]
    fn a_process_is_signalled_and_tells_its_end() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let pidfd = Pidfd::open(i32::try_from(child.id()).unwrap()).unwrap();
        assert!(!matches!(pidfd.exit_status(), Ok(Some(_))), "it still runs");
        pidfd.signal(libc::SIGTERM).unwrap();
        child.wait().unwrap();
        assert!(pidfd.signal(libc::SIGTERM).is_err());
        match pidfd.exit_status() {
            Ok(Some(status)) => assert_eq!(status, ExitStatus::Signal(libc::SIGTERM)),
            _ => pannier_util::skipped::skipped("this kernel has no PIDFD_INFO_EXIT (Linux 6.15)"),
        }
    }
}
