//! The data of volumes on one machine. This crate knows nothing of allocations or servers. Its functions block, except those of [`plugin`].
//!
//! [`Store`] has the directories of the built-in plugin [`mkdir`]; [`plugin`] calls the programs that provide other volumes.

mod bases;
pub mod btrfs;
pub mod copy;
mod deleted_files;
pub mod disk;
mod error;
pub mod identity;
pub mod image;
mod intake;
mod local_snapshots;
pub mod mkdir;
pub mod owners;
pub mod plugin;
mod received;
mod relocation;
mod store;
#[cfg(test)]
mod store_tests;
pub mod system;
#[cfg(test)]
mod tests;
mod unused;
pub mod usage;
mod verification;

pub use bases::Role;
pub use deleted_files::DeletedFiles;
pub use error::VolumeError;
pub use received::{Integrity, ReceivedCopy};
pub use store::{RetiredCopy, Store};
pub use verification::Verification;
