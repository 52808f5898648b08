//! The data of volumes on one machine. This crate knows nothing of allocations or servers. Its functions block, except those of [`plugin`].
//!
//! [`Store`] has the directories of the built-in plugin [`mkdir`]; [`plugin`] calls the programs that provide other volumes.

pub mod btrfs;
pub mod copy;
mod deleted_files;
pub mod disk;
mod error;
pub mod identity;
pub mod image;
pub mod mkdir;
pub mod plugin;
mod received;
mod relocation;
mod store;
pub mod system;
#[cfg(test)]
mod tests;
pub mod usage;

pub use deleted_files::DeletedFiles;
pub use error::VolumeError;
pub use received::ReceivedCopy;
pub use store::{RetiredCopy, Store};
