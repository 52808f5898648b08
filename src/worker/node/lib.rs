//! The node: runs the allocations that the servers assign to this machine.
//!
//! ```text
//!   servers --assignments--> [supervisor] --one per allocation--> [alloc_runner] --one per task--> [task_runner]
//!      ^                          |                                   |     |                          |
//!      |                     [reconcile]                          [journal] [alloc_dir]           pannier_runtime::{driver, launch}
//!      +--- updates <-- [reporter] <----------------------------------+
//!      +--- heartbeats <-- [registration] <-- [fingerprint]
//! ```
//!
//! All decisions are made by plain state machines ([`task_runner::TaskMachine`], [`alloc_runner::coordinator`],
//! `reconcile`); the async loops around them only carry the decisions out. The run directory of a task is written to the
//! [`journal`] before the task starts, so a restarted agent finds every task that it had started, and starts none twice.

pub mod alloc_runner;
mod allocations;
pub mod config;
pub mod error;
mod handle;
mod machine;
mod network;
mod offline;
mod output;
mod protection;
mod shared;
mod start;
mod storage;
pub mod task_runner;
mod tasks;
mod volumes;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use allocations::garbage::GarbageOptions;
pub use allocations::{admission, journal};
pub use config::NodeConfig;
pub use error::NodeError;
pub use handle::NodeHandle;
pub use machine::identity::load_or_create as own_id;
pub use machine::{fingerprint, host, node_meta, revocation, stats};
pub use offline::offline_cache::OfflineCacheOptions;
pub use offline::offline_restart::RestartRefusal;
pub use offline::outage::Outage;
pub use output::results::DamagedResult;
pub use output::{log_reader, logs};
pub use pannier_volumes::btrfs::check_support as check_btrfs;
pub use protection::{backup_worker, guest_guard, keeper, thaw_guard};
pub use start::Node;
pub use storage::disk_report::Measurement as DiskMeasurement;
pub use storage::files;
pub use storage::transfer::{DataStream, NoData, OtherNodes};
pub use task_runner::Control;
pub use tasks::followed_data::FollowedData;
pub use tasks::secrets_dir::unmount_all as unmount_secrets;
pub use tasks::task_api::TaskApi;
pub use tasks::task_runtime::Runtime;
pub use tasks::vault::VaultOptions;
pub use tasks::{checks, environment, interpolate};
pub use volumes::StandbyError;
pub use volumes::export::Export;
