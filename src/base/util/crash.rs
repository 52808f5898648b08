//! Notices when a helper process, such as a shim or an unpacker, ends because of a bug.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use nix::sys::signal::Signal::{self, SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};

/// The start of the log message. Tests search the logs of their agents for it.
pub const MESSAGE: &str = "a process of pannier crashed";

/// Rust's exit code after a panic.
const PANIC: i32 = 101;

/// Whether a process of this program aborted or panicked. Signals that others send, such as SIGKILL, do not count.
pub fn is_crash(status: ExitStatus) -> bool {
    let signal = status.signal().and_then(|number| Signal::try_from(number).ok());
    status.code() == Some(PANIC) || matches!(signal, Some(SIGABRT | SIGBUS | SIGFPE | SIGILL | SIGSEGV | SIGSYS | SIGTRAP))
}

/// Logs an error if `status` is that of a crash. `role`: what the process was started for.
pub fn report(role: &str, status: ExitStatus) {
    if is_crash(status) {
        tracing::error!("{MESSAGE}: {role} ({status}); please report this");
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn aborts_and_panics_are_crashes_but_errors_and_kills_are_not() {
        for (script, expected) in [("kill -ABRT $$", true), ("exit 101", true), ("exit 1", false), ("kill -KILL $$", false)] {
            let status = Command::new("sh").args(["-c", &format!("ulimit -c 0; {script}")]).status().unwrap();
            assert_eq!(is_crash(status), expected, "{script}");
        }
    }
}
