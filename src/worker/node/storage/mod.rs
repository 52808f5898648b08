//! Creates, reads, limits and moves the directories and the data of allocations.

pub(crate) mod alloc_dir;
pub(crate) mod anonymous_volumes;
pub(crate) mod beneath;
pub(crate) mod dir_layout;
pub(crate) mod disk_archive;
pub(crate) mod disk_report;
pub(crate) mod disk_watch;
pub(crate) mod ephemeral_disk;
pub mod files;
pub(crate) mod kept_disks;
pub(crate) mod left_files;
pub(crate) mod remote_disk;
pub(crate) mod shared_sync;
mod stores;
pub(crate) mod transfer;
