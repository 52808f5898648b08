//! Runs one allocation: decides which of its tasks start and end, and reports its status to the servers.
//!
//! [`coordinator`], [`status`] and [`health`] decide. [`runner`] is the one async loop per allocation: it owns the state machines of the
//! tasks, journals their records and executes their effects.

mod change_script;
pub mod checks;
pub mod coordinator;
mod crash_loop;
mod drain;
mod effects;
mod endpoints;
mod guest_watch;
pub mod handle;
mod healing;
pub mod health;
mod lent_network;
mod log;
mod rolling_restart;
pub mod runner;
mod schedule;
mod static_ports;
pub mod status;
mod suspension;
pub mod tasks;
mod turn_requests;
pub mod usage_sources;
mod volume_watch;

pub use checks::CheckView;
pub use handle::{AllocMessage, AllocRunnerHandle, AllocView};
pub use runner::{AllocRunner, EndedAllocation, RunnerExit};
