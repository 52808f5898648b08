//! Decides when `exit.json` is synced.
//!
//! A running agent writes the exit to its journal within milliseconds, and then releases the shim. Syncing the record as well would take
//! three more flushes for each task. So the shim syncs it only if the agent is gone or late, or if the machine is shutting down.
//!
//! The record of a run is not even written until then. The kernel could bring it to the disk before the run's result.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::plan::PLAN_FILE;
use super::record::{self, EXIT_FILE};
use crate::driver::ExitRecord;
use crate::results::Written;

/// How long a running agent has to release the shim.
const SYNC_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExitFile {
    /// The task still runs, or the record could not be written or synced.
    Missing,
    /// The record waits for the sync of the run's result.
    Postponed {
        due: Instant,
    },
    Unsynced {
        due: Instant,
    },
    Synced,
}

impl ExitFile {
    pub fn write(run_dir: &Path, exit: &ExitRecord, now: Instant) -> io::Result<Self> {
        record::write_until_reboot(run_dir, EXIT_FILE, exit)?;
        Ok(Self::Unsynced { due: now + SYNC_DELAY })
    }

    pub fn postponed(now: Instant) -> Self {
        Self::Postponed { due: now + SYNC_DELAY }
    }

    /// Syncs the result in the directory `results` and then writes a postponed record, at the time of [`Self::sync_if_due`].
    pub fn write_if_due(&mut self, run_dir: &Path, exit: &ExitRecord, results: &Path, expects_agent: bool, now: Instant) -> io::Result<()> {
        if matches!(self, Self::Postponed { .. }) && self.is_due(expects_agent, now) {
            *self = Self::Missing;
            Written::list(results)?.sync(results)?;
            record::write_until_reboot(run_dir, EXIT_FILE, exit)?;
            *self = Self::Unsynced { due: now };
        }
        Ok(())
    }

    fn is_due(self, expects_agent: bool, now: Instant) -> bool {
        self.delay(now).is_some_and(|delay| delay.is_zero() || !expects_agent)
    }

    /// The time until the sync is due. `None`: there is nothing to sync.
    pub fn delay(self, now: Instant) -> Option<Duration> {
        match self {
            Self::Postponed { due } | Self::Unsynced { due } => Some(due.saturating_duration_since(now)),
            Self::Missing | Self::Synced => None,
        }
    }

    /// Syncs the record if that is due, or if no agent can be expected to store the exit. A failed sync is not repeated.
    pub fn sync_if_due(&mut self, run_dir: &Path, expects_agent: bool, now: Instant) -> io::Result<()> {
        if matches!(self, Self::Unsynced { .. }) && self.is_due(expects_agent, now) {
            *self = Self::Missing;
            // The record is useless without the plan. The plan is synced only now, so that no start waits for the disk.
            [PLAN_FILE, EXIT_FILE, "."].into_iter().try_for_each(|name| record::keep(run_dir, name))?;
            *self = Self::Synced;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_util::clock::Timestamp;

    #[test]
    fn the_record_is_synced_only_if_the_agent_is_gone_or_late() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Instant::now());
        let exit =
            ExitRecord { exit_code: 3, signal: 0, oom_killed: false, finished_at: Timestamp(7), unknown: false, ..ExitRecord::default() };
        let written = ExitFile::write(dir.path(), &exit, now).unwrap();
        assert_eq!(record::read(dir.path(), EXIT_FILE).unwrap(), Some(exit));
        let after = |expects_agent, time| {
            let mut file = written;
            let is_ok = file.sync_if_due(dir.path(), expects_agent, time).is_ok();
            (is_ok, file)
        };
        assert_eq!(after(false, now), (false, ExitFile::Missing), "the plan is synced, too");
        record::write_until_reboot(dir.path(), PLAN_FILE, &0).unwrap();
        assert_eq!(after(true, now), (true, written));
        assert_eq!(after(true, now + SYNC_DELAY), (true, ExitFile::Synced));
        assert_eq!(after(false, now), (true, ExitFile::Synced));
    }
}
