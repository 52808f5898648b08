//! Copies a directory tree through a stream of bytes, in one or several passes. All functions block.
//!
//! A pass names every entry, depth first and in the order of names, so the receiver removes what is not named. The sender remembers a
//! pass in an [`Index`]. The next pass then has only the content that differs from it. After an interruption, a [`survey()`] of the
//! receiver's tree can take the place of the index.
//!
//! Owners, modes, times, symbolic and hard links, holes, extended attributes and named pipes are kept. Sockets and devices are left out.
//! Both sides open one name at a time below an open directory, and follow no link. So neither a task that changes the tree nor a crafted
//! stream leads out of it.

mod attributes;
pub(crate) mod directory;
mod frame;
mod index;
mod receiver;
mod sender;
mod survey;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

pub use frame::MAGIC;
pub use index::Index;
pub use receiver::receive;
pub use sender::{Pass, refuse, send};
pub use survey::{read_survey, survey};

use pannier_util::byte_size::human_size;

/// Each level of directories takes a file descriptor and a stack frame.
pub(crate) const MAX_DEPTH: usize = 256;

/// What is copied. Both sides use the same rules.
#[derive(Clone, Copy)]
pub struct Rules {
    /// Whether an entry is copied, by its relative path and by whether it is a directory.
    pub includes: fn(&Path, bool) -> bool,
    /// Whether it is an error that the receiver cannot store an extended attribute.
    pub needs_extended_attributes: bool,
    /// Whether the receiver refuses data that would take the floor of its disk.
    pub leaves_floor: bool,
}

impl Rules {
    pub const EVERYTHING: Self = Self { includes: |_, _| true, needs_extended_attributes: true, leaves_floor: false };
}

/// How far a pass is. The sizes are without holes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Sent or found unchanged.
    pub done_bytes: u64,
    /// An estimate until the pass has ended.
    pub total_bytes: u64,
}

/// A pass that is complete and on the receiver's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Received {
    /// The [`Index::id`] on which the next pass can build.
    pub index: u64,
    pub total_bytes: u64,
    /// The content that the stream had.
    pub written_bytes: u64,
    /// Sockets and devices.
    pub skipped: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// Another pass may succeed.
    #[error("the transfer was interrupted: {0}")]
    Interrupted(io::Error),
    #[error("{:.200}: {source}", path.to_string_lossy())]
    File { path: PathBuf, source: io::Error },
    #[error("the disk is full: free space on it, or choose another node")]
    DiskFull,
    #[error("the data needs {}, but the disk has only {} free: delete files on it, or choose another node", human_size(*needed), human_size(*free))]
    NoSpace { needed: u64, free: u64 },
    #[error("the other node cannot read {0}")]
    Sender(String),
    #[error("the received data is not valid: {0}")]
    Invalid(&'static str),
}

impl CopyError {
    fn about(path: &Path, source: impl Into<io::Error>) -> Self {
        let source = source.into();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull,
            _ => Self::File { path: if path.as_os_str().is_empty() { ".".into() } else { path.to_owned() }, source },
        }
    }
}
