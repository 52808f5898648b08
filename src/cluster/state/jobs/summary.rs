//! Counts of a job's allocations per group, as `/v1/job/:id/summary` shows them, and of its children.

use std::collections::BTreeMap;

use crate::State;
pub use pannier_model::job_report::GroupSummary;
use pannier_model::{AllocClientStatus, EvalStatus, Job, JobKey, JobStatus, Text};

/// Number of the jobs that one job has launched, by status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChildCounts {
    pub pending: u32,
    pub running: u32,
    pub dead: u32,
}

impl State {
    pub fn child_counts(&self, parent: &JobKey) -> ChildCounts {
        self.child_counts.get(parent).copied().unwrap_or_default()
    }

    /// To be called when a job was inserted, replaced or removed.
    pub(crate) fn count_child(&mut self, before: Option<&Job>, after: Option<&Job>) {
        for (job, step) in [(before, -1), (after, 1)] {
            let Some((parent, status)) = job.and_then(|job| Some((job.parent()?, job.status))) else { continue };
            let counts = self.child_counts.entry(parent.clone()).or_default();
            let count = match status {
                JobStatus::Pending => &mut counts.pending,
                JobStatus::Running => &mut counts.running,
                JobStatus::Dead => &mut counts.dead,
            };
            *count = count.saturating_add_signed(step);
            if *counts == ChildCounts::default() {
                self.child_counts.remove(&parent);
            }
        }
    }

    /// The summary of each group of the job. Groups without allocations are included with zeros.
    pub fn summary(&self, key: &JobKey) -> BTreeMap<Text, GroupSummary> {
        let mut groups: BTreeMap<Text, GroupSummary> = BTreeMap::new();
        if let Some(job) = self.job(key) {
            groups.extend(job.groups.iter().map(|group| (group.name.clone(), GroupSummary::default())));
        }
        // Allocations of an earlier job with the same name do not count.
        let since = self.job(key).map_or(0, |job| job.create_index);
        for allocation in self.allocations_of_job(key).filter(|row| row.job.modify_index >= since) {
            let group = groups.entry(allocation.group.clone()).or_default();
            match allocation.client_status {
                _ if allocation.is_retrying() => group.failed += 1,
                AllocClientStatus::Pending if allocation.is_server_terminal() => group.complete += 1,
                AllocClientStatus::Pending => group.starting += 1,
                AllocClientStatus::Running => group.running += 1,
                AllocClientStatus::Complete => group.complete += 1,
                AllocClientStatus::Failed => group.failed += 1,
                AllocClientStatus::Lost => group.lost += 1,
                AllocClientStatus::Unknown => group.unknown += 1,
            }
        }
        for evaluation in self.open_evaluations_of_job(key).filter(|evaluation| evaluation.status == EvalStatus::Blocked) {
            for (name, queued) in &evaluation.queued {
                groups.entry(name.clone()).or_default().queued = *queued;
            }
        }
        groups
    }
}
