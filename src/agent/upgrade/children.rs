//! Child processes that the earlier program started in this process. They are the shims of tasks, which keep running.

use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getpid};
use tokio::signal::unix::{SignalKind, signal};

use pannier_util::task::detach;

/// Must be called before this program starts children of its own.
pub fn of_this_process() -> Vec<Pid> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw);
    ids.filter(|id| parent_of(*id) == Some(getpid())).collect()
}

fn parent_of(process: Pid) -> Option<Pid> {
    let status = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name may contain any character. The state and the parent follow it.
    status.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok().map(Pid::from_raw)
}

/// Reaps these children when they end. Other children are left to the code that started them.
pub fn reap(mut inherited: Vec<Pid>) {
    if inherited.is_empty() {
        return;
    }
    let Ok(mut ended) = signal(SignalKind::child()) else { return };
    // The children belong to the process, and so does this task.
    detach(async move {
        loop {
            inherited.retain(|child| waitpid(*child, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status.pid().is_none()));
            if inherited.is_empty() {
                return;
            }
            ended.recv().await;
        }
    });
}
