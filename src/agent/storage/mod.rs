//! Manages the agent's data directory and the disk that holds it.

pub(crate) mod data_dir;
pub(crate) mod data_disk;
pub(crate) mod disk_reserve;
pub(crate) mod installed_token;
pub(crate) mod layout;
