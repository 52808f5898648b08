//! Encrypted backups in the format of restic, in a directory or in S3.
//!
//! Start at [`Repository`]. It blocks, so only the backup process uses it. Agents and commands call [`namesakes`], which is async.
//!
//! `rustic_core` turns files into packs, reads blobs, and has the types of the format. These parts are our own:
//!
//! | part | reason |
//! |---|---|
//! | [`save`] lists and opens the files | `rustic_core` skips unreadable files with a warning, and misses changes within one clock tick |
//! | [`lock`] | it takes no locks |
//! | [`key`] | its keys need 128 MiB of memory to open |
//! | [`restore`], [`verify`], [`repair`] | it panics on damaged packs |
//! | [`prune`] | it confuses a file and a directory that have the same hash, and then deletes one of them |

mod backend;
mod error;
mod key;
mod lock;
mod mode;
mod namesakes;
mod pack;
mod progress;
mod prune;
mod reader;
mod repair;
mod repository;
mod restore;
mod save;
mod snapshot;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod times;
mod verify;

pub use error::BackupError;
pub use namesakes::namesakes;
pub use pannier_util::retention::Retention;
pub use progress::Progress;
pub use prune::Pruned;
pub use repository::Repository;
pub use save::{Backup, BackupOptions, Pass};
pub use snapshot::{Listing, Snapshot};
pub use target::{S3Target, Target};
pub use verify::{Share, Verified};
