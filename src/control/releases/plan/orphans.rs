//! An orphan is a deployed service that the files lack. Only a request removes it, so a service that cannot run beside it is refused.

use std::collections::BTreeSet;

use super::guards::fixed_ports;
use super::{Draft, Refusal};
use crate::{Change, SubmittedJob};
use pannier_model::{Job, TaskGroup};

impl Draft<'_> {
    pub(super) fn orphans_in_the_way(&self) -> Vec<Refusal> {
        let Change::Files(files) = &self.submission.change else { return Vec::new() };
        let mut refusals = Vec::new();
        // A service with a schedule only borrows the volumes of others.
        for old in self.deployed.running().map(|running| &*running.job).filter(|old| old.periodic.is_none()) {
            for orphan in old.groups.iter().filter(|group| files.lacks(&group.name) && self.service(&group.name).is_some()) {
                for SubmittedJob { job, .. } in files.jobs.iter().filter(|submitted| submitted.job.periodic.is_none()) {
                    let applied = job.groups.iter().filter(|group| self.service(&group.name).is_some());
                    let rivals = applied.filter(|group| excludes((job, group), (old, orphan)));
                    refusals
                        .extend(rivals.map(|group| Refusal::OrphanInTheWay { orphan: orphan.name.clone(), service: group.name.clone() }));
                }
            }
        }
        refusals
    }
}

/// Whether `group` has begun to use what only one of the two can have: a fixed port, a name, a host, or data that is not declared as
/// shared. One image proves too little here: a renamed database has the image of its backup service.
pub(crate) fn excludes((job, group): (&Job, &TaskGroup), (old, other): (&Job, &TaskGroup)) -> bool {
    let hosts = |group: &TaskGroup| group.ingresses().flat_map(|routed| routed.ingress.hosts.clone()).collect::<BTreeSet<_>>();
    let collides = |group: &TaskGroup| {
        let mut common_data = group.written_data().filter(|source| other.written_data().any(|written| written == *source));
        !fixed_ports(group).is_disjoint(&fixed_ports(other))
            || !hosts(group).is_disjoint(&hosts(other))
            || group.aliases().any(|alias| other.aliases().any(|known| known == alias))
            || common_data.any(|source| job.declared_sharing(source) != Some(true))
    };
    collides(group) && !old.group(&group.name).is_some_and(collides)
}
