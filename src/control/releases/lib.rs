//! Plans and judges the releases of Compose projects. All functions are pure.
//!
//! ```text
//! Deployed + Submission --draft--> Draft --(the caller admits its jobs)--> Draft::finish --> Plan with Writes
//! Deployed ---------------step---> Step with Writes, and containers to start
//! Deployed --------------survey--> the progress of each service
//! ```
//!
//! The leader calls them for every way to deploy. While servers cannot store releases, the command line calls them instead.

mod container;
mod data_moves;
mod deployed;
pub mod edit;
mod history;
mod plan;
mod step;
mod submission;
mod survey;
#[cfg(test)]
mod tests;
mod turn;
mod writes;

pub use container::{Check, Container, ContainerState, Route};
pub use data_moves::{BlockedRollback, DataDestination, DataMove, blocked_rollback, data_moves, stands_for_bind};
pub use deployed::{Deployed, DeployedJob, Rollout, StoredVariable, Unplaced};
pub use plan::{
    Draft, Neighbour, Note, Plan, PortMove, Refusal, draft, has_copy_of_value, item_with_value, rollback_refusal, writable_binds,
};
pub use step::{Step, cancel, give_up, has_broken_route, is_cancelled_at_sites, needs_steps, rollback_misses_sites, step, wait_for_sites};
pub use submission::{Change, Files, Recreation, RollbackTarget, Submission, SubmittedJob};
pub use survey::{Absence, ServiceProgress, survey};
pub use turn::RunningStep;
pub use writes::{JobAction, JobWrite, Reversion, VariableWrite, Writes};
