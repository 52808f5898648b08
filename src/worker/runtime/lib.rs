//! Starts and supervises tasks. Drivers prepare a [`launch::LaunchPlan`]. The launcher starts it under its own shim, in a cgroup and with
//! log rotation. The shim is the same binary in a small mode, so a task survives a restart of its agent.
//!
//! Drivers differ only in the preparation. Starting, waiting, signalling, stopping and measuring are the same for all.

pub mod cgroup;
pub mod driver;
pub mod drivers;
pub mod exec;
pub mod host_command;
pub mod kept_root;
pub mod launch;
pub mod launcher;
pub mod lease;
pub mod log_times;
pub mod machine;
pub mod program_pages;
pub mod results;
pub mod run_output;
pub mod shim;
pub mod umask;
pub mod user;
