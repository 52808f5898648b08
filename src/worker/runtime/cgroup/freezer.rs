//! Suspends all processes of a group, without a signal that they could notice.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::paths::{field, pause, write_value};
use super::{CgroupPaths, Controller};
use pannier_util::errors::OrLog as _;

const V2_FILE: &str = "cgroup.freeze";
const V1_FILE: &str = "freezer.state";

/// A v1 group that does not freeze is thawed for a moment after so many attempts.
const ATTEMPTS_PER_THAW: u32 = 100;

impl CgroupPaths {
    /// Asks the kernel to freeze the group. `Unsupported`: it has no freezer, as with cgroup v2 before Linux 5.2.
    pub fn freeze(&self) -> io::Result<()> {
        match (self.v2_file(), self.v1.get(&Controller::Freezer)) {
            (Some(file), _) => write_value(&file, "1"),
            (None, Some(dir)) => write_value(&dir.join(V1_FILE), "FROZEN"),
            (None, None) => Err(io::Error::new(io::ErrorKind::Unsupported, "the task's cgroup has no freezer")),
        }
    }

    /// Waits until all processes stand still: each first completes its current write. Returns `false` at the deadline. Blocks.
    pub fn wait_until_frozen(&self, deadline: Instant) -> bool {
        let mut attempts = 0_u32;
        while !self.is_frozen() {
            if Instant::now() >= deadline {
                return false;
            }
            pause(Duration::from_millis(1));
            // The v1 freezer can miss a process that forks, and some groups freeze only after a thaw. runc does the same.
            if self.v2_file().is_none() && !self.is_frozen() {
                attempts += 1;
                if attempts.is_multiple_of(ATTEMPTS_PER_THAW) {
                    self.thaw();
                    pause(Duration::from_millis(10));
                }
                self.freeze().or_log();
            }
        }
        true
    }

    /// Does nothing to a group that is not frozen, or is gone.
    pub fn thaw(&self) {
        if let Some(dir) = &self.v2 {
            write_value(&dir.join(V2_FILE), "0").or_log();
        }
        if let Some(dir) = self.v1.get(&Controller::Freezer) {
            write_value(&dir.join(V1_FILE), "THAWED").or_log();
        }
    }

    pub fn is_frozen(&self) -> bool {
        let events = self.v2.as_ref().and_then(|dir| fs::read_to_string(dir.join("cgroup.events")).ok());
        let state = self.v1.get(&Controller::Freezer).and_then(|dir| fs::read_to_string(dir.join(V1_FILE)).ok());
        events.is_some_and(|events| field(&events, "frozen") == Some(1)) || state.is_some_and(|state| state.trim() == "FROZEN")
    }

    fn v2_file(&self) -> Option<PathBuf> {
        self.v2.as_ref().map(|dir| dir.join(V2_FILE)).filter(|file| file.exists())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_v1_group_is_asked_again_until_it_is_frozen() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(V1_FILE), "THAWED").unwrap();
        let group = CgroupPaths { v1: [(Controller::Freezer, dir.path().to_owned())].into(), ..CgroupPaths::default() };
        assert!(group.wait_until_frozen(Instant::now() + Duration::from_secs(30)));
    }
}
