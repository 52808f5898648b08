//! The replicated state as a value.
//!
//! [`State`] is a set of persistent maps. Cloning it is O(1), so queries, the scheduler and snapshots all read the same immutable value.
//! Only [`State::apply`] makes a new state, from a [`Command`] that a quorum has committed. It reports what has changed as [`Changes`].
//! Blocking queries, the event stream, the scheduler and the connections of nodes all listen to this feed (see [`store::Store`]).

pub mod alert_requests;
mod allocation_ids;
mod allocation_table;
mod apply;
pub mod backup_requests;
pub mod batch_requests;
pub mod changes;
mod chunked_set;
mod claims;
mod cluster_network;
pub mod command;
mod compaction;
pub mod condition;
mod deployment_index;
pub mod explanation;
mod failed_allocations;
pub mod image_holders;
mod indexes;
mod ingress;
mod ingress_delivery;
mod ingress_protection;
mod job_features;
mod job_sample;
mod job_status;
mod job_watches;
mod maintenance;
pub mod maintenance_requests;
mod memory_limits;
mod namespace_usage;
mod node_reverts;
mod node_view;
pub mod objects;
pub mod problem_order;
pub mod projects;
mod ranges;
pub mod request_id;
pub mod request_records;
pub mod requests;
pub mod restart_requests;
mod restore;
mod reverted_settings;
pub mod run_search;
pub mod runs;
mod services;
mod sharing;
pub mod site_requests;
mod sites;
pub mod snapshot;
mod snapshot_allocations;
mod specifications;
mod start_failures;
pub mod store;
pub mod summary;
mod tables;
mod text_interner;
mod unplaceable;
mod verdicts;
mod view;
mod visits;
mod volumes;
mod workflows;

#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;

pub use changes::{Change, Changes};
pub use claims::Crossing;
pub use command::{Command, Rejection, Reply};
pub use ingress::{Clash, RoutedInstance};
pub use job_features::JobFeature;
pub use objects::Table;
pub use ranges::KeyRange;
pub use reverted_settings::RevertedSetting;
pub use services::FoundInstance;
pub use sites::FinalBackup;
pub use store::Store;
pub use tables::{State, Submission};
pub use volumes::adoption as volume_adoption;
pub use volumes::copies as volume_copies;
pub use volumes::features::VolumeFeature;
pub use volumes::retention as volume_retention;
pub use volumes::standby_copies;
