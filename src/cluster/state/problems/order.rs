//! Orders problems so that a failing database comes before the groups and jobs that fail because of it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::State;
use crate::condition::{JobProblem, ProblemKind};
use pannier_model::{Job, JobKey, Text};

/// The lower one is the more likely cause. Many jobs do not declare their dependencies, so those with data come first among equals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CauseOrder {
    failing_dependents: Reverse<usize>,
    has_volumes: Reverse<bool>,
}

impl State {
    /// The jobs that this one depends on, also through others.
    pub fn needed_jobs(&self, key: &JobKey) -> BTreeSet<JobKey> {
        reachable(key, |key| self.job(key).into_iter().flat_map(|job| job.awaited_jobs()).collect())
    }

    pub fn order_of_causes(&self, failing: &BTreeSet<JobKey>) -> BTreeMap<JobKey, CauseOrder> {
        let has_volumes = |key: &JobKey| self.job(key).is_some_and(|job| job.groups.iter().any(|group| !group.volumes.is_empty()));
        order(failing, |key| self.needed_jobs(key), has_volumes)
    }
}

/// The groups of the job that this one depends on, also through others.
pub fn needed_groups(job: &Job, group: &Text) -> BTreeSet<Text> {
    reachable(group, |name| {
        let dependencies = job.group(name).into_iter().flat_map(|group| &group.depends_on);
        dependencies.filter(|dependency| dependency.job.is_none()).map(|dependency| dependency.group.clone()).collect()
    })
}

/// The steps of a batch job do not run without their dependencies, so their order stays.
pub(crate) fn causes_first(job: &Job, problems: &mut [JobProblem]) {
    if problems.len() < 2 || job.job_type.is_batch() {
        return;
    }
    let failing = problems.iter().map(|problem| problem.group.clone()).collect();
    let has_volumes = |name: &Text| job.group(name).is_some_and(|group| !group.volumes.is_empty());
    let order = order(&failing, |name| needed_groups(job, name), has_volumes);
    problems.sort_by_key(|problem| {
        (!matches!(problem.kind, ProblemKind::Deployment { .. }), problem.kind == ProblemKind::Starting, order.get(&problem.group).copied())
    });
}

fn order<K: Clone + Ord>(
    failing: &BTreeSet<K>,
    needs: impl Fn(&K) -> BTreeSet<K>,
    has_volumes: impl Fn(&K) -> bool,
) -> BTreeMap<K, CauseOrder> {
    let alone = |key: &K| (key.clone(), CauseOrder { failing_dependents: Reverse(0), has_volumes: Reverse(has_volumes(key)) });
    let mut order: BTreeMap<K, CauseOrder> = failing.iter().map(alone).collect();
    for needed in failing.iter().flat_map(needs) {
        order.entry(needed).and_modify(|order| order.failing_dependents.0 += 1);
    }
    order
}

fn reachable<K: Clone + Ord>(start: &K, next: impl Fn(&K) -> Vec<K>) -> BTreeSet<K> {
    let (mut found, mut open) = (BTreeSet::new(), next(start));
    while let Some(key) = open.pop() {
        if key != *start && found.insert(key.clone()) {
            open.extend(next(&key));
        }
    }
    found
}
