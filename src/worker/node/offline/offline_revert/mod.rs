//! Takes a job with `auto_revert` back to its last healthy version while the servers are unreachable.
//!
//! When an update stops a healthy allocation that is tied to the node, the node keeps it, with its files, images and cached secrets. If
//! the new version fails offline, the node abandons the new allocations, and revives the kept ones once those have ended. The servers
//! later see the abandoned ones as failed, and place the old version. The revived ones end before that starts.
//!
//! ```text
//!   Kept --the update fails offline--> Revived --the servers take over--> Ending --> Kept --a successor is healthy--> released
//! ```
//!
//! A decision is in the [`record`] before it is carried out, and each step can be repeated after a power cut.
//!
//! If the servers cannot place the old version, as on an ineligible node, its tasks go on unlisted; a stop of the job or a drain ends them
//! within 30 seconds. A rollback needs the servers with `health_check = "manual"`, if the update changes artifacts on a sticky disk, and
//! while another allocation has a port, a core or a device of the old version.

mod assignments;
mod controller;
mod decision;
mod record;

pub use assignments::intercept;
pub use controller::run;
pub use decision::{has_auto_revert, is_on_trial};
pub use record::Reverts;
