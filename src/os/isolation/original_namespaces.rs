//! Lets a process leave its own namespaces and return.
//!
//! The shim enters the task's namespaces itself, prepares them, forks the task there and returns. Most of the set-up is therefore ordinary
//! code with ordinary errors. The child only does what requires a member of the new PID namespace.

use std::fs::File;
use std::io;

use nix::sched::{CloneFlags, setns};
use nix::sys::stat::{Mode, umask};
use nix::unistd::fchdir;

use crate::error::{Context as _, IsolationError};

const KINDS: [(&str, CloneFlags); 5] = [
    ("net", CloneFlags::CLONE_NEWNET),
    ("ipc", CloneFlags::CLONE_NEWIPC),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("pid", CloneFlags::CLONE_NEWPID),
    // The mount namespace is last, because joining it changes the root and the working directory.
    ("mnt", CloneFlags::CLONE_NEWNS),
];

/// The original namespaces of a single-threaded process. Dropping this returns to them; [`OriginalNamespaces::go_back`] also reports errors.
pub struct OriginalNamespaces {
    namespaces: Vec<(File, CloneFlags)>,
    directory: File,
    umask: Mode,
    is_away: bool,
}

impl OriginalNamespaces {
    /// Records the namespaces, the working directory and the umask. Sets the umask for the files of a task's root.
    pub(crate) fn leave() -> Result<Self, IsolationError> {
        let open = |(name, flag): (&str, CloneFlags)| Ok((File::open(format!("/proc/self/ns/{name}"))?, flag));
        let namespaces = KINDS.into_iter().map(open).collect::<io::Result<_>>();
        let namespaces = namespaces.context(|| "cannot open this process's namespaces".to_owned())?;
        let directory = File::open(".").context(|| "cannot open the working directory".to_owned())?;
        Ok(Self { namespaces, directory, umask: umask(Mode::S_IWGRP | Mode::S_IWOTH), is_away: true })
    }

    pub fn go_back(mut self) -> Result<(), IsolationError> {
        self.restore().context(|| "cannot return from the task's namespaces".to_owned())
    }

    fn restore(&mut self) -> nix::Result<()> {
        if !std::mem::take(&mut self.is_away) {
            return Ok(());
        }
        umask(self.umask);
        self.namespaces.iter().try_for_each(|(file, flag)| setns(file, *flag))?;
        fchdir(&self.directory)
    }
}

impl Drop for OriginalNamespaces {
    fn drop(&mut self) {
        // This happens after another error, and only that error is reported.
        let _ = self.restore();
    }
}
