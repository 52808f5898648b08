//! What is derived from the specifications and allocations of jobs.

pub(crate) mod job_status;
mod memory_limits;
pub mod projects;
mod room;
pub mod summary;
mod verdicts;
