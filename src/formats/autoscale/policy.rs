//! A scaling policy that has been read and checked.

use std::time::Duration;

use crate::schedule::Schedule;
use crate::strategy::Strategy;
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub interval: Duration,
    /// The time from a change to the next decrease. A decrease goes to the highest result of this time.
    pub cooldown: Duration,
    /// The time from a change to the next increase.
    pub cooldown_up: Duration,
    pub checks: Vec<Check>,
    pub(crate) schedule: Option<Schedule>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    pub name: String,
    pub source: Source,
    /// Among the checks of one group, those that want no change do not prevent a decrease. Empty: no group.
    pub(crate) group: String,
    pub(crate) strategy: Strategy,
    pub(crate) max_up: u32,
    pub(crate) max_down: u32,
    /// The time in which a threshold counts its values.
    pub(crate) window: Duration,
    /// An error prevents every change, and not only a decrease.
    pub(crate) must_work: bool,
    pub(crate) schedule: Option<Schedule>,
}

/// Where a check gets its value.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    /// The strategy needs no value.
    None,
    /// What the nodes measure for the instances of the group.
    Usage { aggregate: Aggregate, resource: Resource },
    /// Requests per second through the ingress, for each instance.
    Requests,
    /// Without a service, the operator's Prometheus is asked.
    Prometheus { service: Option<String>, query: String, offset: Duration },
    /// `address` is a path of `service`, or a whole URL without one. `field` is the place of the number in JSON, such as `queue.length`.
    Url { service: Option<String>, address: String, field: Option<String> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    Average,
    Minimum,
    Maximum,
    Sum,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// In percent of one core.
    Cpu,
    /// In bytes.
    Memory,
    /// In percent of the reservation, as the next one.
    CpuAllocated,
    MemoryAllocated,
}

impl Policy {
    /// Whether neither the policy's schedule nor that of the check excludes this time.
    pub fn is_active(&self, check: &Check, now: Timestamp) -> bool {
        self.schedule.iter().chain(&check.schedule).all(|schedule| schedule.includes(now))
    }

    /// Whether a check can ask for an instance while there is none.
    pub fn can_wake(&self) -> bool {
        self.checks.iter().any(|check| !check.source.needs_instances())
    }
}

impl Source {
    /// Whether the value is measured at the group's own instances.
    pub fn needs_instances(&self) -> bool {
        matches!(self, Self::Usage { .. } | Self::Requests)
    }

    pub(crate) fn is_share_of_reservation(&self) -> bool {
        matches!(self, Self::Usage { resource: Resource::CpuAllocated | Resource::MemoryAllocated, .. })
    }

    /// What follows a value in messages.
    pub(crate) fn unit(&self) -> &'static str {
        match self {
            Self::Usage { resource: Resource::Memory, .. } => " bytes",
            Self::Usage { .. } => "%",
            Self::Requests => "/s",
            _ => "",
        }
    }
}

impl Aggregate {
    /// `None` without values.
    pub fn of(self, values: &[f64]) -> Option<f64> {
        let combine = match self {
            Self::Minimum => f64::min,
            Self::Maximum => f64::max,
            Self::Average | Self::Sum => |one: f64, other: f64| one + other,
        };
        let combined = values.iter().copied().reduce(combine)?;
        Some(if self == Self::Average { combined / values.len() as f64 } else { combined })
    }
}
