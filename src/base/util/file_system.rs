//! Tells whether two processes see the same files.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use sha2::{Digest as _, Sha256};

/// The attribute of a node with its agent's [`id`].
pub const ATTRIBUTE: &str = "unique.pannier.file_system";

/// The same for all processes with one root directory on one machine, until its next boot. `None` on other systems than Linux.
pub fn id() -> Option<String> {
    let (boot, root) = (fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?, fs::metadata("/").ok()?);
    Some(hex::encode(&Sha256::digest(format!("{boot} {} {}", root.dev(), root.ino()))[..8]))
}
