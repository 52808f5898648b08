//! Starts shims from a read-only view of the agent's binary.
//!
//! A task that runs as root could open `/proc/<shim>/exe`, and write to the binary once the shim has ended (like CVE-2019-5736). Through a
//! read-only mount, this fails with EROFS. The mount is detached and held by a descriptor of the agent. So it is in no mount table, needs
//! no namespace and leaves nothing behind, and an upgrade that replaces the file does not mix versions.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use pannier_isolation::read_only_copy;

/// A binary on a detached read-only mount.
#[derive(Debug)]
pub struct SealedBinary(OwnedFd);

impl SealedBinary {
    /// # Errors
    /// As [`read_only_copy`].
    pub fn open(binary: &Path) -> io::Result<Self> {
        read_only_copy(binary).map(Self)
    }

    /// The path for executing the binary. Valid in this process, and in its children until their exec.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::OpenOptions;
    use std::process::Command;

    use nix::libc;

    #[test]
    fn a_sealed_binary_runs_and_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let binary = dir.path().join("true");
        std::fs::copy("/bin/true", &binary).unwrap();
        let sealed = match SealedBinary::open(&binary) {
            Ok(sealed) => sealed,
            Err(error) => return pannier_util::skipped::skipped(format_args!("no detached mounts here: {error}")),
        };
        assert!(Command::new(sealed.path()).status().unwrap().success());
        let refused = OpenOptions::new().write(true).open(sealed.path()).unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(libc::EROFS));
        assert!(OpenOptions::new().write(true).open(&binary).is_ok(), "the file itself is as before");
    }
}
