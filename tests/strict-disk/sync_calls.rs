//! Reports each sync before the kernel carries it out.
#![allow(unsafe_code, reason = "nix does not wrap the notifications of seccomp")]

use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::sync::mpsc;

pub struct SyncCall {
    /// The link in `/proc` to the file that the caller has named.
    pub descriptor: PathBuf,
    pub is_of_file_system: bool,
}

/// The calling thread and its later children wait in each sync until `observe` has returned.
pub fn follow(observe: impl Fn(SyncCall) + Send + 'static) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    // This thread starts first, so that it does not inherit the filter.
    std::thread::spawn(move || {
        let Ok(listener) = receiver.recv() else { return };
        while has_call(&listener) {
            answer_next(&listener, &observe);
        }
    });
    sender.send(install_filter()?).map_err(io::Error::other)
}

fn install_filter() -> io::Result<OwnedFd> {
    let instruction = |code: u32, jt: u8, k: u32| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let jump_if_equal = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
    let mut instructions = [
        // The number of the call is the first word of the filter's input.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(jump_if_equal, 3, libc::SYS_fsync as u32),
        instruction(jump_if_equal, 2, libc::SYS_fdatasync as u32),
        instruction(jump_if_equal, 1, libc::SYS_syncfs as u32),
        instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
        instruction(libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_USER_NOTIF),
    ];
    let program = libc::sock_fprog { len: instructions.len() as u16, filter: instructions.as_mut_ptr() };
    // SAFETY: the call takes no pointer.
    checked(unsafe { libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) })?;
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
    // SAFETY: the program and its instructions outlive the call.
    let listener = checked(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) } as i32)?;
    // SAFETY: the kernel has just made this descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(listener) })
}

/// Waits for a call. Returns false when no thread has the filter any more.
fn has_call(listener: &OwnedFd) -> bool {
    let mut waited = libc::pollfd { fd: listener.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: the call gets one `pollfd`.
    while unsafe { libc::poll(&raw mut waited, 1, -1) } < 0 {}
    waited.revents & libc::POLLHUP == 0
}

/// Both requests fail if the caller no longer waits. After a signal, it repeats its call.
fn answer_next(listener: &OwnedFd, observe: &impl Fn(SyncCall)) {
    let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
    let mut call = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
    // SAFETY: the request writes one `seccomp_notif`.
    if unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) } < 0 {
        return;
    }
    let descriptor = PathBuf::from(format!("/proc/{}/fd/{}", call.pid, call.data.args[0] as i32));
    observe(SyncCall { descriptor, is_of_file_system: call.data.nr == libc::SYS_syncfs as i32 });
    let answer = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 };
    // SAFETY: the request reads one `seccomp_notif_resp`.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw const answer) };
}

fn checked(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
