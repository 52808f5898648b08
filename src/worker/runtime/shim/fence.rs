//! Suspends a task whose lease has ended, so that it never runs beside its replacement on another node.
//!
//! It uses SIGSTOP instead of the cgroup's freezer. Backups and users also thaw that, and a task may have no cgroup.

use std::path::PathBuf;
use std::time::Duration;

use super::complain;
use super::task::Task;
use crate::lease::{self, Lease};

/// A lease may become shorter, and `poll` does not count the time for which the machine sleeps.
const INTERVAL: Duration = Duration::from_secs(1);

/// A command that starts in a suspended task is stopped after this time.
const SUSPENDED_INTERVAL: Duration = Duration::from_millis(100);

/// A parent that wakes before its child may stop itself again.
const RESUMPTIONS: u32 = 3;

pub struct Fence {
    /// Each file, with the end that it had when it was last readable.
    leases: Vec<(PathBuf, Duration)>,
    due: Duration,
    is_suspended: bool,
    has_killed: bool,
    /// How many of the next checks with a valid lease send SIGCONT.
    resumptions: u32,
}

impl Fence {
    /// An earlier shim may have left the task suspended.
    pub fn new(files: &[PathBuf], may_be_suspended: bool) -> Self {
        Self {
            leases: files.iter().map(|file| (file.clone(), Duration::ZERO)).collect(),
            due: Duration::ZERO,
            is_suspended: false,
            has_killed: false,
            resumptions: if may_be_suspended { RESUMPTIONS } else { 0 },
        }
    }

    /// Returns the time until the next call. `None`: the task needs no lease.
    pub fn enforce(&mut self, task: &Task) -> Option<Duration> {
        self.leases.first()?;
        if lease::now() >= self.due {
            self.check(task);
        }
        Some(self.due.saturating_sub(lease::now()))
    }

    pub fn has_killed(&self) -> bool {
        self.has_killed
    }

    fn check(&mut self, task: &Task) {
        let mut is_revoked = false;
        for (file, end) in &mut self.leases {
            match Lease::read(file) {
                Lease::Until(until) => *end = until,
                Lease::Revoked => is_revoked = true,
                Lease::Unknown => {}
            }
        }
        let (now, end) = (lease::now(), self.leases.iter().map(|(_, end)| *end).min().unwrap_or_default());
        let has_ended = is_revoked || end <= now;
        if is_revoked {
            task.kill();
            self.has_killed = true;
        } else if has_ended {
            task.suspend();
            self.resumptions = RESUMPTIONS;
        } else if self.resumptions > 0 {
            task.resume();
            self.resumptions -= 1;
        }
        if std::mem::replace(&mut self.is_suspended, has_ended) != has_ended {
            complain(format_args!("the lease {}", if has_ended { "has ended" } else { "is valid" }));
        }
        self.due = if self.resumptions > 0 { now + SUSPENDED_INTERVAL } else { end.min(now + INTERVAL) };
    }
}
