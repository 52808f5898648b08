//! What a real node finds around itself on a simulated machine.

mod backups;
pub mod btrfs;
pub mod disk;
mod driver;
pub mod git;
pub mod host;
mod journal;
pub mod keeper;
pub mod peers;
pub mod programs;
mod runtime;
pub mod source_api;

/// The only file in a volume.
const RECORDS: &str = "records";
