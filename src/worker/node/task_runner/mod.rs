//! The life of one task: prepare, start, run, end, restart by policy, be killed.
//!
//! [`TaskMachine`] decides, and [`launch`] starts tasks. The machine gets events and returns effects. The allocation's runner
//! (`alloc_runner::runner`) carries out the effects, and passes the results to the machine.

mod artifacts;
mod cause;
pub mod event;
mod first_pull;
mod guest;
mod host_dns;
mod image_port;
pub(crate) mod inputs;
pub mod launch;
pub mod machine;
pub mod policy;
mod pre_start;
pub mod prefetch;
mod redaction;
pub mod restart;
mod secret_artifacts;
pub mod secrets;
mod settings;
mod start;
mod vault_secrets;

pub use machine::{Control, KillReason, RestartReason, TaskEffect, TaskInput, TaskMachine, TaskRecord};
pub use pannier_model::event_cause::EventCause;
pub use policy::TaskPolicy;
pub use restart::RestartTracker;
