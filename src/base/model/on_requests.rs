//! The block `on_requests`: the leader sets the count of a group by the requests that the ingress has for it.
//!
//! The count is changed in the job's newest version. It is no part of the specification: a change makes no version and no deployment.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Job, Scaling, TaskGroup};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnRequests {
    /// The requests in flight that one instance should have. It is a target, not a limit.
    pub concurrency: u32,
    /// The group goes to its minimum after this time without a request.
    pub idle: Duration,
}

impl Default for OnRequests {
    fn default() -> Self {
        Self { concurrency: 20, idle: Duration::from_secs(300) }
    }
}

impl TaskGroup {
    /// `None` unless requests decide the count.
    pub fn request_scaling(&self) -> Option<(&Scaling, OnRequests)> {
        let scaling = self.scaling.as_ref().filter(|scaling| scaling.enabled)?;
        Some((scaling, scaling.on_requests?))
    }

    pub fn scales_on_requests(&self) -> bool {
        self.request_scaling().is_some()
    }

    /// The highest count that this version of the group can get.
    pub fn max_count(&self) -> u32 {
        self.request_scaling().map_or(self.count, |(scaling, _)| scaling.max)
    }

    /// Whether it has no instances until the next request.
    pub fn is_asleep(&self) -> bool {
        self.count == 0 && self.scales_on_requests()
    }
}

impl Job {
    pub fn scales_on_requests(&self) -> bool {
        self.groups.iter().any(TaskGroup::scales_on_requests)
    }

    pub fn is_asleep(&self) -> bool {
        !self.stop && self.scales_on_requests() && self.instances() == 0
    }

    /// Gives the groups that scale on requests the counts for a new version: those of `current`, but at least one instance, which proves
    /// the version's health.
    pub fn continue_counts(&mut self, current: Option<&Self>) {
        self.set_request_counts(|group, scaling| {
            let running = current.filter(|current| !current.stop).and_then(|current| current.group(&group.name));
            running.unwrap_or(group).count.min(scaling.max).max(scaling.min).max(1)
        });
    }

    /// Gives them the counts that they have after a registration, which may be one without a change.
    pub fn predict_counts(&mut self, current: Option<&Self>) {
        match current.filter(|current| self.scales_on_requests() && current.same_specification(self)) {
            Some(current) => self.groups = current.groups.clone(),
            None => self.continue_counts(current),
        }
    }

    pub(super) fn set_request_counts(&mut self, count_of: impl Fn(&TaskGroup, &Scaling) -> u32) {
        // Groups may be shared with other jobs, and a write copies them.
        if !self.scales_on_requests() {
            return;
        }
        for group in self.groups.iter_mut() {
            if let Some(count) = group.request_scaling().map(|(scaling, _)| count_of(group, scaling)) {
                group.count = count;
            }
        }
    }
}
