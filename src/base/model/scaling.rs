//! Changes to the counts of a job's groups, and messages about them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ConfigValue, EvalId, Job, Scaling, TaskGroup, Text};
use pannier_util::clock::Timestamp;

/// Events kept per group (Nomad's `JobTrackedScalingEvents`).
pub const TRACKED_EVENTS: usize = 20;

/// A change of a count, or a message that an autoscaler left instead.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScalingEvent {
    pub at: Timestamp,
    /// The count asked for; `None`: only a message.
    pub count: Option<u32>,
    pub previous_count: u32,
    /// Whether the message reports an error.
    pub error: bool,
    pub message: Text,
    /// Additional data of the caller, which is not interpreted.
    pub meta: ConfigValue,
    pub eval_id: Option<EvalId>,
    /// Set by `apply`.
    pub create_index: u64,
}

/// Events of a job's groups, newest first, at most [`TRACKED_EVENTS`] of each.
pub type ScalingEvents = BTreeMap<Text, Vec<ScalingEvent>>;

/// Inserts an event at the front, and drops the oldest ones above the limit.
pub fn add(events: &mut ScalingEvents, group: Text, event: ScalingEvent) {
    let list = events.entry(group).or_default();
    list.insert(0, event);
    list.truncate(TRACKED_EVENTS);
}

impl Scaling {
    /// `apply` depends on this, so it must not depend on what a release understands of the policy.
    pub fn has_policy(&self) -> bool {
        matches!(&self.policy, ConfigValue::Map(policy) if !policy.is_empty())
    }
}

impl TaskGroup {
    /// `None` unless an autoscaler has a policy for the group.
    pub fn policy_scaling(&self) -> Option<&Scaling> {
        self.scaling.as_ref().filter(|scaling| scaling.enabled && scaling.has_policy())
    }

    /// As [`Self::max_count`], if a policy changes the count without a new version.
    pub fn max_scaled_count(&self) -> u32 {
        self.policy_scaling().map_or(self.max_count(), |scaling| scaling.max)
    }
}

impl Job {
    /// The job with the counts that `current` has in the groups with a policy. `None` if there is nothing to keep.
    pub fn with_scaled_counts(&self, current: &Self) -> Option<Self> {
        let kept = |group: &TaskGroup| {
            let scaling = group.policy_scaling().filter(|_| !current.stop)?;
            Some(current.group(&group.name)?.count.min(scaling.max).max(scaling.min)).filter(|count| *count != group.count)
        };
        self.groups.iter().find_map(kept)?;
        let mut job = self.clone();
        job.groups.iter_mut().for_each(|group| group.count = kept(group).unwrap_or(group.count));
        Some(job)
    }
}
