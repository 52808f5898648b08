//! What ranges of ports and shared networks mean for a plan.

use super::comparison::Comparison;
use super::{Draft, Note, Refusal};
use crate::{Change, SubmittedJob, edit};
use pannier_model::in_place::runs_alike;
use pannier_model::network::PortRange;
use pannier_model::project_release::{ServiceChange, SourceFile};
use pannier_model::{Task, TaskGroup};

impl Draft<'_> {
    /// Earlier versions of pannier left ranges out. A service is not replaced only to get a range that its files already had.
    pub(super) fn keep_ports_without_range(&mut self) {
        let (deployed, submission) = (self.deployed, self.submission);
        let Change::Files(files) = &submission.change else { return };
        let former = deployed.current().map(|release| release.definition.files.as_slice()).unwrap_or_default();
        let is_former_known = !former.is_empty() && former.iter().all(|file| !file.text.is_empty());
        let is_added = |range: PortRange| is_former_known && contain(&files.definition.files, range) && !contain(former, range);
        for SubmittedJob { job, .. } in &mut self.jobs {
            let Some(current) = deployed.running_job(&job.key.id) else { continue };
            job.keep_variable_marks(current);
            let mut kept = Vec::new();
            for group in job.groups.iter().filter(|group| ranges(group).next().is_some() && !ranges(group).any(is_added)) {
                let mut plain = group.clone();
                plain.networks.iter_mut().flat_map(|network| &mut network.ports).for_each(|port| port.range = None);
                let is_alike = current.group(&group.name).is_some_and(|old| runs_alike(current, old, job, &plain));
                if is_alike && !job.has_other_digests(current, group) {
                    kept.push(plain);
                }
            }
            for plain in kept {
                self.notes.push(Note::KeepsPort(plain.name.clone()));
                if let Some(group) = job.groups.iter_mut().find(|group| group.name == plain.name) {
                    *group = plain;
                }
            }
        }
    }

    /// A container can only start beside its predecessor if its ranges have a port to spare.
    pub(super) fn stop_first_without_spare_port(&mut self) {
        for group in self.jobs.iter_mut().flat_map(|submitted| submitted.job.groups.iter_mut()) {
            let starts_first = group.update.as_ref().is_some_and(|update| update.canary > 0);
            if starts_first && ranges(group).any(|range| range.size() <= group.count) {
                edit::stop_first(group);
                self.notes.push(Note::NoSparePort(group.name.clone()));
            }
        }
    }

    /// Refuses the services that have more replicas on one node than ports.
    pub(super) fn short_ranges(&self) -> Vec<Refusal> {
        let on_one_node = self.jobs.iter().flat_map(|submitted| submitted.job.groups.iter()).filter(|group| !group.any_node);
        let refusal = |group: &TaskGroup| {
            let range = ranges(group).find(|range| range.size() < group.count)?;
            Some(Refusal::ShortRange { service: group.name.clone(), range, replicas: group.count })
        };
        on_one_node.filter_map(refusal).collect()
    }

    /// Names the services that restart in place, because the owner of their network is replaced.
    pub(super) fn network_restarts(&self, comparison: &Comparison) -> Vec<Note> {
        let is_replaced = |name: &str| comparison.changes.get(name) == Some(&ServiceChange::Replaced);
        let groups = self.jobs.iter().flat_map(|submitted| submitted.job.groups.iter());
        let note = |group: &TaskGroup| {
            let owner = group.tasks.iter().find_map(Task::network_group).filter(|owner| is_replaced(owner))?;
            let runs = self.deployed.containers(&group.name).any(crate::Container::is_running);
            (runs && !is_replaced(&group.name)).then(|| Note::RestartsInPlace { service: group.name.clone(), owner: owner.into() })
        };
        groups.filter_map(note).collect()
    }
}

fn ranges(group: &TaskGroup) -> impl Iterator<Item = PortRange> {
    group.ports().filter_map(|port| port.range)
}

fn contain(files: &[SourceFile], range: PortRange) -> bool {
    let written = range.to_string();
    files.iter().any(|file| file.text.contains(&written))
}
