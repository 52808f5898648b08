//! What the network of an allocation needs to know about the `aliases` of its job.

use std::collections::BTreeMap;

use pannier_model::{Allocation, Job, TaskGroup};
use pannier_network::Member;
use pannier_rpc::Assignment;

/// `None` if no group of the job has aliases.
pub fn member(Assignment { allocation, job }: &Assignment) -> Option<Member> {
    let names = |group: &TaskGroup| (group.name.to_string(), group.aliases().map(|alias| alias.to_ascii_lowercase()).collect());
    let named = job.groups.iter().filter(|group| group.count > 0 && group.aliases().next().is_some());
    let aliases: BTreeMap<String, Vec<String>> = named.map(names).collect();
    (!aliases.is_empty()).then(|| Member {
        job: format!("{}/{}", job.key.namespace, job.key.id),
        version: job.job_modify_index,
        aliases,
        group: allocation.group.to_string(),
        index: allocation.index,
    })
}

/// Whether `new` gets the address of `old`, so that it has to wait for its end.
pub fn takes_address(job: &Job, new: &Allocation, old: &Allocation) -> bool {
    let is_same_instance = (&new.job.key, &new.group, new.index) == (&old.job.key, &old.group, old.index);
    is_same_instance && new.id != old.id && !new.is_canary() && job.group(&new.group).is_some_and(|group| group.aliases().next().is_some())
}
