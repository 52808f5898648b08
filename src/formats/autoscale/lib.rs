//! Decides the counts of groups from their scaling policies. Everything here is pure: the leader's controller
//! (`src/control/server/autoscaling/`) takes the measurements and writes the decisions.
//!
//! [`parse()`] reads a `policy` in the syntax of nomad-autoscaler. A [`Scaler`] is fed with one [`Sample`] for each check and with the
//! time. The rules for going down and for missing data are those of Kubernetes' HorizontalPodAutoscaler.

mod block;
mod parse;
mod policy;
pub mod response;
mod scaler;
mod schedule;
mod strategy;
#[cfg(test)]
mod tests;

pub use block::{Finding, Severity};
pub use parse::{Parsed, parse};
pub use policy::{Aggregate, Check, Policy, Resource, Source};
pub use scaler::{Change, Floor, Group, Obstacle, Outcome, Sample, Scaler};
pub use strategy::Reading;
