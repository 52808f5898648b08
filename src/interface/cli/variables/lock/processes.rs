//! The command of `var lock`, with all processes that it starts.
//!
//! The command stays in this process group, so a terminal, a pipeline and a shell's job control treat it as usual. A group of its own would
//! also miss programs that make their own groups, such as `timeout`. Instead, this process adopts orphans, and finds all descendants in
//! `/proc`.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;

use rustix::process::{Pid, RawPid, Signal, WaitOptions, WaitStatus, getpid, kill_process, set_child_subreaper, wait};
use tokio::signal::unix::{self, SignalKind};

use crate::exit::Exit;

pub struct Processes {
    command: RawPid,
    /// The exit of the command itself, once it has ended.
    exit: Option<Exit>,
    /// Children from before the command, such as the `tee` of a shell's `> >(tee log)`.
    unrelated: Vec<RawPid>,
    child_ended: unix::Signal,
}

impl Processes {
    pub fn start(command: &mut Command) -> io::Result<Self> {
        set_child_subreaper(Some(getpid()))?;
        let child_ended = unix::signal(SignalKind::child())?;
        let unrelated = children_by_parent().remove(&own_id()).unwrap_or_default();
        Ok(Self { command: command.spawn()?.id().cast_signed(), exit: None, unrelated, child_ended })
    }

    /// Waits until the command itself has ended.
    pub async fn command_ended(&mut self) -> Exit {
        loop {
            self.reap();
            if let Some(exit) = self.exit {
                return exit;
            }
            self.child_ended.recv().await;
        }
    }

    /// Waits until no process is left. The last one is always a child, because orphans are adopted.
    pub async fn all_ended(&mut self) -> Exit {
        let exit = self.command_ended().await;
        loop {
            self.reap();
            if self.all().is_empty() {
                return exit;
            }
            self.child_ended.recv().await;
        }
    }

    /// Signals parents before their children. Otherwise a shell would start its next command.
    pub fn signal(&self, signal: Signal) {
        for id in self.all().into_iter().filter_map(Pid::from_raw) {
            // The process has ended, or belongs to another user. The caller's wait shows which.
            let _ = kill_process(id, signal);
            // A suspended process does not act on signals.
            let _ = kill_process(id, Signal::CONT);
        }
    }

    /// The ids of all processes, parents first.
    pub fn all(&self) -> Vec<RawPid> {
        let mut children = children_by_parent();
        let mut found = children.remove(&own_id()).unwrap_or_default();
        found.retain(|id| !self.unrelated.contains(id));
        // `/proc` may be missing.
        if self.exit.is_none() && !found.contains(&self.command) {
            found.push(self.command);
        }
        let mut next = 0;
        while let Some(parent) = found.get(next).copied() {
            found.extend(children.remove(&parent).unwrap_or_default());
            next += 1;
        }
        found
    }

    fn reap(&mut self) {
        while let Ok(Some((id, status))) = wait(WaitOptions::NOHANG) {
            let id = id.as_raw_nonzero().get();
            self.unrelated.retain(|other| *other != id);
            if id == self.command {
                self.exit.get_or_insert(exit_of(status));
            }
        }
    }
}

fn own_id() -> RawPid {
    getpid().as_raw_nonzero().get()
}

fn children_by_parent() -> BTreeMap<RawPid, Vec<RawPid>> {
    let mut children: BTreeMap<RawPid, Vec<RawPid>> = BTreeMap::new();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    for id in entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()) {
        if let Some(parent) = parent_of(id) {
            children.entry(parent).or_default().push(id);
        }
    }
    children
}

/// `stat` has the form `id (name) state parent ...`, and the name may contain any bytes.
fn parent_of(id: RawPid) -> Option<RawPid> {
    let stat = std::fs::read(format!("/proc/{id}/stat")).ok()?;
    String::from_utf8_lossy(&stat).rsplit(')').next()?.split_whitespace().nth(1)?.parse().ok()
}

fn exit_of(status: WaitStatus) -> Exit {
    let code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
    Exit::OfCommand(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(Exit::ERROR))
}
