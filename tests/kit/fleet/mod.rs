//! Real servers with thousands of simulated nodes.

pub mod jobs;
pub mod nodes;
pub mod servers;
