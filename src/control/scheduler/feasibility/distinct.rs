//! Conditions on how a group's instances are distributed: `distinct_hosts` and `distinct_property`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::nearby::Nearby;
use super::profile::GroupProfile;
use crate::neighbours::Neighbours;
use crate::packing::Fleet;
use pannier_model::attributes::resolve;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Constraint, Job, JobType, Operand, TaskGroup};

/// Whether instances avoid each other's nodes: `Some(true)` for all instances of the job, `Some(false)` for those of the group.
pub fn distinct_hosts(job: &Job, group: &TaskGroup) -> Option<bool> {
    let requests = |constraint: &Constraint| constraint.operand == Operand::DistinctHosts && &*constraint.right != "false";
    if job.constraints.iter().any(requests) {
        return Some(true);
    }
    own_constraints(group).any(requests).then_some(false)
}

/// At most `limit` instances may run where `constraint.left` has the same value.
#[derive(Clone, Copy)]
pub struct DistinctProperty<'a> {
    pub constraint: &'a Constraint,
    /// Instances of all groups of the job count.
    pub of_job: bool,
    pub limit: u32,
}

pub fn distinct_properties<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = DistinctProperty<'a>> {
    let all =
        job.constraints.iter().map(|constraint| (constraint, true)).chain(own_constraints(group).map(|constraint| (constraint, false)));
    all.filter(|(constraint, _)| constraint.operand == Operand::DistinctProperty).map(|(constraint, of_job)| {
        // Without a valid number, each value may be used once.
        DistinctProperty { constraint, of_job, limit: constraint.right.trim().parse().unwrap_or(1) }
    })
}

fn own_constraints(group: &TaskGroup) -> impl Iterator<Item = &Constraint> {
    group.constraints.iter().chain(group.tasks.iter().flat_map(|task| &task.constraints))
}

/// Instances of the group that were placed before the conditions existed and now violate them: too many of them share a value, or they
/// run near a job that they must not be near. The first ones on each value may stay.
pub fn misplaced(
    fleet: &Fleet,
    neighbours: &Neighbours,
    job: &Job,
    group: &TaskGroup,
    profile: &GroupProfile,
    allocations: &[Arc<Allocation>],
) -> BTreeSet<AllocId> {
    let hosts = distinct_hosts(job, group).map(|of_job| ("${node.unique.id}", of_job, 1));
    let properties = distinct_properties(job, group).map(|property| (&*property.constraint.left, property.of_job, property.limit));
    let (own, others): (Vec<_>, Vec<_>) = profile.requirements.nearby().iter().partition(|check| check.job == job.key);
    let own = own.into_iter().filter_map(|check| Some((&*check.around, true, check.limit_of_own()?)));
    let conditions: Vec<(&str, bool, u32)> = hosts.into_iter().chain(properties).chain(own).collect();
    // A system job is checked at every evaluation, not only when it is updated: an instance of another job that
    // comes later must not drive it from its node.
    let others = others.into_iter().filter(|_| !matches!(job.job_type, JobType::System | JobType::SysBatch));
    let mut others: Vec<Nearby<'_>> = others.map(|check| Nearby::count(check, fleet, neighbours)).collect();
    let mut misplaced = BTreeSet::new();
    if conditions.is_empty() && others.is_empty() {
        return misplaced;
    }
    // Instances that are about to leave or that are unreachable do not keep others away.
    let counts = |row: &&Allocation| {
        !row.is_terminal()
            && !row.desired_transition.migrate
            && row.client_status != AllocClientStatus::Unknown
            && job.group(&row.group).is_some()
    };
    let mut live: Vec<&Allocation> = allocations.iter().map(|row| &**row).filter(counts).collect();
    live.sort_by(|one, other| (&one.group, one.index, one.id).cmp(&(&other.group, other.index, other.id)));
    for row in live.iter().filter(|row| row.group == group.name) {
        let is_near_one = |ord| others.iter_mut().any(|condition| !condition.holds_on(fleet, ord));
        if fleet.ord(row.node_id).is_some_and(is_near_one) {
            misplaced.insert(row.id);
        }
    }
    for (target, of_job, limit) in conditions {
        let mut used: BTreeMap<String, u32> = BTreeMap::new();
        for row in live.iter().filter(|row| of_job || row.group == group.name) {
            let Some(ord) = fleet.ord(row.node_id) else { continue };
            // No instance may run on a node without the property.
            let is_one_too_many = resolve(fleet.node(ord), target).is_none_or(|value| {
                let used = used.entry(value.into_owned()).or_default();
                *used += 1;
                *used > limit
            });
            if is_one_too_many && row.group == group.name {
                misplaced.insert(row.id);
            }
        }
    }
    misplaced
}
