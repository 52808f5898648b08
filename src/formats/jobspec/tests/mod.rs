//! Tests the whole crate: from a text to the job and messages.

mod cni;
mod errors;
mod examples;
mod hcl_jobs;
mod json_jobs;
mod limits;
mod properties;
pub(crate) mod sample;
mod wild;
