//! Mounts NFS and CIFS for one task. Only that task's mount namespace has the mount, so a server that hangs affects no other process.
//!
//! A container does not start unless its mount succeeds within 20 seconds. A hanging server can delay other CIFS mounts.
#![allow(unsafe_code)] // For `fork` and `_exit`.

use std::fs::File;
use std::io::Read as _;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork};

use crate::error::{IsolationError, describe};
use crate::mount_api;
use crate::plan::RemoteMount;

const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The options that belong to the mount and not to the file system, with their attributes. Those with 0 have no effect in the kernel.
const MOUNT_OPTIONS: [(&str, u64); 18] = [
    ("nosuid", mount_api::NOSUID),
    ("nodev", mount_api::NODEV),
    ("noexec", mount_api::NOEXEC),
    ("noatime", 0x10),
    ("nodiratime", 0x80),
    ("relatime", 0),
    ("atime", 0),
    ("diratime", 0),
    ("defaults", 0),
    ("exec", 0),
    ("suid", 0),
    ("dev", 0),
    ("auto", 0),
    ("noauto", 0),
    ("nofail", 0),
    ("_netdev", 0),
    ("bg", 0),
    ("fg", 0),
];

/// Returns the detached mount. The caller must have only one thread. No error shows the value of an option, which may be a password.
pub(crate) fn open(remote: &RemoteMount, mut attributes: u64) -> Result<OwnedFd, IsolationError> {
    let RemoteMount { kind, device, options, .. } = remote;
    let failed = |problem: String| IsolationError::Remote(format!("cannot mount {device} with {kind}: {problem}"));
    let context = File::from(mount_api::open_file_system(kind).map_err(|errno| match errno {
        Errno::ENODEV => failed("the kernel of this node lacks that file system".to_owned()),
        errno => failed(describe(errno)),
    })?);
    for (name, value) in
        [("source", Some(device.as_str()))].into_iter().chain(options.iter().map(|(name, value)| (&**name, value.as_deref())))
    {
        match MOUNT_OPTIONS.iter().find(|(known, _)| *known == name) {
            Some((_, attribute)) => attributes |= attribute,
            None if name.starts_with("x-") => {}
            None => mount_api::configure(&context, name, value).map_err(|_| {
                IsolationError::Invalid(format!("cannot mount {device} with {kind}: the kernel refuses the option `{name}`"))
            })?,
        }
    }
    match connect(&context) {
        Ok(()) => mount_api::mount_file_system(&context, attributes).map_err(|errno| failed(describe(errno))),
        Err(Errno::ETIMEDOUT) => Err(failed(format!("its server has not answered within {} s", TIMEOUT.as_secs()))),
        Err(errno) => {
            let mut message = [0; 256];
            let length = (&context).read(&mut message).unwrap_or_default();
            // The kernel's message begins with a letter for its severity.
            let detail = String::from_utf8_lossy(message.get(2..length).unwrap_or_default());
            let advice = if errno == Errno::EINVAL { "; check `device` and the options, such as the version of the protocol" } else { "" };
            Err(failed(format!("{} {}", describe(errno), detail.trim()).trim_end().to_owned() + advice))
        }
    }
}

/// The kernel waits for a silent server for minutes. So a child makes the call, and is killed at the time limit.
#[expect(clippy::disallowed_methods, reason = "the process has no runtime, and must stay with one thread")]
fn connect(context: &File) -> Result<(), Errno> {
    // SAFETY: the process has one thread, and the child only makes system calls.
    let child = match unsafe { fork() }? {
        ForkResult::Parent { child } => child,
        ForkResult::Child => {
            let code = mount_api::create_file_system(context).err().map_or(0, |errno| errno as i32);
            // SAFETY: it ends the child without running the parent's handlers.
            unsafe { libc::_exit(code) }
        }
    };
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        match waitpid(child, Some(WaitPidFlag::WNOHANG))? {
            WaitStatus::StillAlive => std::thread::sleep(POLL_INTERVAL),
            WaitStatus::Exited(_, 0) => return Ok(()),
            WaitStatus::Exited(_, code) => return Err(Errno::from_raw(code)),
            _ => return Err(Errno::EINTR),
        }
    }
    kill(child, Signal::SIGKILL)?;
    Err(Errno::ETIMEDOUT)
}
