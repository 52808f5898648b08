//! The helper's side of its start. Standard output gets one line: an empty one when the helper is ready, or the reason why it is not.

use std::io::{self, Write as _};

use crate::{Helper, log, privileges};

/// The exit code of a helper whose port is taken.
pub(crate) const PORT_TAKEN: u8 = 2;

impl Helper {
    /// Runs the helper, and returns its exit code.
    pub fn main(&self, work: impl FnOnce() -> io::Result<()>) -> u8 {
        log::to_parent();
        pannier_util::open_files::raise();
        // It may be unreadable without root.
        crate::program();
        let Err(error) = work() else { return 0 };
        // The agent has closed the pipe if the helper was ready.
        if writeln!(io::stdout(), "{error}").is_err() {
            tracing::error!("{error}");
        }
        if error.kind() == io::ErrorKind::AddrInUse { PORT_TAKEN } else { 1 }
    }

    /// Gives up root, and tells the agent. To be called before anything from outside is read.
    pub fn ready(&self) -> io::Result<()> {
        privileges::drop_to(self.user)?;
        nix::sys::prctl::set_name(self.name)?;
        // The helper goes on if the agent has just died.
        let _ = writeln!(io::stdout());
        Ok(())
    }
}
