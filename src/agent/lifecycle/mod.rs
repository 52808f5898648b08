//! Starts, runs and ends the agent's process.

pub(crate) mod idle;
pub(crate) mod leave;
pub(crate) mod logging;
pub(crate) mod parts;
pub(crate) mod process;
pub(crate) mod service_manager;
pub(crate) mod signals;
pub(crate) mod stale_agents;
