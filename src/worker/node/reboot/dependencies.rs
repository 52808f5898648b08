//! The groups that an allocation depends on, directly or through others. An application often reaches its database only through a migration
//! that has ended long ago.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::runners::Runners;
use pannier_model::workflow::Dependency;
use pannier_model::{Job, JobKey, Text};
use pannier_rpc::Assignment;

/// A job, and the name of one of its groups.
pub type GroupKey = (JobKey, Text);

/// The jobs of a node's allocations, including those that have ended.
pub struct KnownJobs(BTreeMap<JobKey, Arc<Job>>);

/// A `depends_on` block, and the group that it names.
pub struct Needed<'a> {
    pub key: GroupKey,
    pub block: &'a Dependency,
    /// `None`: the node does not know that job.
    pub job: Option<&'a Job>,
}

pub fn key_of(assignment: &Assignment) -> GroupKey {
    (assignment.job.key.clone(), assignment.allocation.group.clone())
}

impl KnownJobs {
    pub fn of(runners: &Runners) -> Self {
        let mut jobs: Vec<_> = runners.ids().into_iter().filter_map(|id| Some(runners.view(id)?.assignment.job)).collect();
        jobs.sort_by_key(|job| job.job_modify_index);
        Self(jobs.into_iter().map(|job| (job.key.clone(), job)).collect())
    }

    /// A group is listed once for each block that names it.
    pub fn needed_by<'a>(&'a self, assignment: &'a Assignment) -> Vec<Needed<'a>> {
        let (mut needed, mut seen) = (Vec::new(), BTreeSet::from([key_of(assignment)]));
        let mut open = vec![(&*assignment.job, &assignment.allocation.group)];
        while let Some((owner, name)) = open.pop() {
            for block in owner.group(name).into_iter().flat_map(|group| &group.depends_on) {
                let key = (block.other_job(owner).unwrap_or_else(|| owner.key.clone()), block.group.clone());
                let job = if key.0 == owner.key { Some(owner) } else { self.0.get(&key.0).map(|job| &**job) };
                if seen.insert(key.clone()) {
                    open.extend(job.map(|job| (job, &block.group)));
                }
                needed.push(Needed { key, block, job });
            }
        }
        needed
    }
}
