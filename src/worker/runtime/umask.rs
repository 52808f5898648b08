//! The umask of the agent.
//!
//! Tasks run as other users, and must be able to use what the agent creates for them: directories, volumes, the network's files and cgroups.
//! So the agent uses the usual umask whatever it was started with, as Docker's daemon does. Its private files have explicit modes.

use std::sync::OnceLock;

use nix::sys::stat::{Mode, umask};

const USUAL: Mode = Mode::S_IWGRP.union(Mode::S_IWOTH);

static ORIGINAL: OnceLock<Mode> = OnceLock::new();

/// Sets the umask to 022. To be called once, early.
pub fn set_usual() {
    let _ = ORIGINAL.set(umask(USUAL));
}

/// Undoes [`set_usual`].
pub fn restore() {
    if let Some(original) = ORIGINAL.get() {
        umask(*original);
    }
}

/// The umask that this process was started with. `None`: it was not changed.
pub fn before() -> Option<u32> {
    ORIGINAL.get().map(Mode::bits)
}
