//! The servers' side of the links to nodes, and the liveness of nodes.

mod addresses;
pub(crate) mod clones;
pub(crate) mod data;
mod downloads;
pub mod heartbeats;
mod late_reports;
pub mod link;
pub(crate) mod link_requests;
mod logins;
pub(crate) mod maintenance;
pub(crate) mod missed_heartbeats;
mod outdated;
pub(crate) mod packed_jobs;
pub(crate) mod polls;
pub(crate) mod push_limiter;
pub(crate) mod reports;
pub(crate) mod stopped_tasks;
pub(crate) mod suspect_nodes;
pub(crate) mod suspicion;
