//! The replicated state as a value.
//!
//! [`State`] is a set of persistent maps. Cloning it is O(1), so queries, the scheduler and snapshots all read the same immutable value.
//! Only [`State::apply`] makes a new state, from a [`Command`] that a quorum has committed. It reports what has changed as [`Changes`].
//! Blocking queries, the event stream, the scheduler and the connections of nodes all listen to this feed (see [`store::Store`]).

mod apply;
pub mod changes;
mod claims;
pub mod command;
pub mod condition;
mod indexes;
pub mod jobs;
mod memory;
mod network;
pub mod nodes;
pub mod objects;
pub mod problems;
mod ranges;
pub mod requests;
pub mod runs;
pub mod snapshot;
pub mod store;
mod tables;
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
pub use indexes::job_features::JobFeature;
pub use network::ingress::{Clash, RoutedInstance};
pub use network::services::FoundInstance;
pub use nodes::sites::FinalBackup;
pub use objects::Table;
pub use problems::reverted_settings::RevertedSetting;
pub use ranges::KeyRange;
pub use store::Store;
pub use tables::{State, Submission};
pub use volumes::adoption as volume_adoption;
pub use volumes::copies as volume_copies;
pub use volumes::features::VolumeFeature;
pub use volumes::retention as volume_retention;
pub use volumes::standby_copies;
