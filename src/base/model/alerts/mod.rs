//! Conditions, and the channels that get them.

pub mod alert;
pub mod condition;
pub mod route_failure;
