//! What is wrong with jobs, in which order it is shown, and in which words.

pub mod explanation;
pub(crate) mod job_sample;
mod node_reverts;
pub mod order;
pub(crate) mod reverted_settings;
mod unplaceable;
