//! Provides what a task needs to run: its runtime, environment, secrets, templates and health checks.

pub mod checks;
pub mod environment;
pub(crate) mod followed_data;
pub mod interpolate;
pub(crate) mod secrets_dir;
pub(crate) mod task_api;
pub(crate) mod task_runtime;
pub(crate) mod task_user;
pub(crate) mod templates;
pub(crate) mod vault;
pub(crate) mod workload_tokens;
