//! Forks a child directly into its v2 cgroup, so that none of its processes can be outside, and gets a pidfd for it with the same call.
#![allow(unsafe_code)] // clone3 and fork.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

use nix::fcntl::OFlag;
use nix::libc;
use nix::unistd::pipe2;

use super::child::{Channels, ChildPlan, Role, become_child};
use super::pidfd::Pidfd;
use crate::cgroup::CgroupPaths;

const CLONE_PIDFD: u64 = 0x1000;
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// The v2 cgroup of a task. It is opened before the shim enters the task's namespaces, in which its path does not exist.
pub(super) struct Group {
    dir: File,
    members: File,
}

impl Group {
    pub fn open(paths: Option<&CgroupPaths>) -> io::Result<Option<Self>> {
        let Some(dir) = paths.and_then(|paths| paths.v2.as_ref()) else { return Ok(None) };
        let members = OpenOptions::new().write(true).open(dir.join("cgroup.procs"))?;
        Ok(Some(Self { dir: File::open(dir)?, members }))
    }
}

/// A forked child that waits for its gate to open.
pub(super) struct Child {
    pub pid: i32,
    pub pidfd: Pidfd,
    /// The child continues when it reads a byte here, and exits when this is closed.
    pub gate: File,
    /// The child reports errors here. Closed when the child executes its program.
    pub report: File,
}

impl Child {
    /// Forks. `others`: gates of other children, whose copies are closed in the new child. Otherwise, those children would wait forever
    /// after the shim's death.
    pub fn fork(role: Role, plan: &mut ChildPlan, group: Option<&Group>, others: &[&File]) -> io::Result<Self> {
        let (gate_out, gate_in) = pipe2(OFlag::O_CLOEXEC)?;
        let (report_out, report_in) = pipe2(OFlag::O_CLOEXEC)?;
        let channels = Channels { gate: gate_out, report: report_in };
        let mut gates = vec![gate_in.as_raw_fd()];
        gates.extend(others.iter().map(|gate| gate.as_raw_fd()));
        let (pid, pidfd) = match clone_into(group.map(|group| &group.dir), role, plan, &channels, &gates) {
            Err(error) if falls_back(&error) => {
                if let Some(group) = group {
                    plan.groups.push(group.members.try_clone()?);
                }
                plain_fork(role, plan, &channels, &gates)?
            }
            other => other?,
        };
        Ok(Self { pid, pidfd, gate: gate_in.into(), report: report_out.into() })
    }
}

/// The kernel's `struct clone_args`.
#[repr(C)]
#[derive(Default)]
struct CloneArgs {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_size: u64,
    tls: u64,
    set_tid: u64,
    set_tid_size: u64,
    cgroup: u64,
}

fn clone_into(group: Option<&File>, role: Role, plan: &ChildPlan, channels: &Channels, gates: &[i32]) -> io::Result<(i32, Pidfd)> {
    let mut pidfd: libc::c_int = -1;
    let mut args =
        CloneArgs { flags: CLONE_PIDFD, pidfd: (&raw mut pidfd) as u64, exit_signal: libc::SIGCHLD as u64, ..CloneArgs::default() };
    if let Some(group) = group {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = u64::try_from(group.as_raw_fd()).unwrap_or_default();
    }
    // SAFETY: without CLONE_VM, the child gets its own copy of this single-threaded process, as with fork. The size of `args` is passed,
    // and `pidfd` is written only in the parent.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<CloneArgs>()) };
    if pid == 0 {
        // SAFETY: this is the freshly forked child.
        unsafe { begin(role, plan, channels, gates) }
    }
    let pid = i32::try_from(pid).ok().filter(|pid| *pid > 0).ok_or_else(io::Error::last_os_error)?;
    // SAFETY: the kernel has stored a new descriptor that nothing else owns.
    Ok((pid, Pidfd::from_owned(unsafe { OwnedFd::from_raw_fd(pidfd) })))
}

/// For kernels before 5.7, and sandboxes that forbid clone3. The child then enters its v2 cgroup itself.
fn plain_fork(role: Role, plan: &ChildPlan, channels: &Channels, gates: &[i32]) -> io::Result<(i32, Pidfd)> {
    // SAFETY: the shim has a single thread.
    let pid = unsafe { libc::fork() };
    match pid {
        -1 => Err(io::Error::last_os_error()),
        // SAFETY: this is the freshly forked child.
        0 => unsafe { begin(role, plan, channels, gates) },
        pid => match Pidfd::open(pid) {
            Err(error) if error.raw_os_error() == Some(libc::ENOSYS) => Err(io::Error::other("tasks need Linux 5.3 or later")),
            opened => Ok((pid, opened?)),
        },
    }
}

/// Closes the child's copies of the gates' writing ends: otherwise it would not notice the shim's death.
unsafe fn begin(role: Role, plan: &ChildPlan, channels: &Channels, gates: &[i32]) -> ! {
    // SAFETY: the caller is a freshly forked child, in which the owners of the gates never run.
    unsafe {
        for gate in gates {
            libc::close(*gate);
        }
        become_child(role, plan, channels)
    }
}

fn falls_back(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EINVAL | libc::EPERM | libc::EACCES | libc::E2BIG))
}
