//! Merges converted files with what runs: the applied services come from the files, and the others stay as the cluster has them.

use std::collections::{BTreeMap, BTreeSet};

use super::ended::waits_for_user;
use super::{Draft, Note, Refusal};
use crate::{Change, Container, Deployed, Files, Recreation, SubmittedJob, edit};
use pannier_model::event_cause::EventCause;
use pannier_model::project_release::{ReleaseCause, ServiceChange};
use pannier_model::{Job, TaskGroup, Text};

/// What happens to each service.
struct Merge<'a> {
    files: &'a Files,
    /// They must run.
    selected: BTreeSet<Text>,
    /// They get the settings of the files.
    applied: BTreeSet<Text>,
    /// They stay as the cluster has them.
    kept: BTreeSet<Text>,
    /// Their containers are replaced even without a change.
    forced: BTreeSet<Text>,
}

impl Draft<'_> {
    pub(super) fn apply_files(&mut self, files: &Files) -> Result<ReleaseCause, Refusal> {
        let deployed = self.deployed;
        check(deployed, files)?;
        let selected = files.selected();
        let keeps_existing = files.only_creates || files.recreation == Recreation::Never;
        let exists = |name: &Text| deployed.service(name).is_some_and(|group| edit::created_count(group).is_none());
        let applied = selected.iter().filter(|name| !(keeps_existing && exists(name))).cloned().collect();
        if !files.only_creates && !files.keeps_stopped {
            self.started.clone_from(&selected);
        }
        if !files.only_creates && !files.keeps_failed {
            self.retried.clone_from(&selected);
        }
        if files.keeps_stopped {
            self.retried.retain(|name| !waits_for_user(deployed, name));
        }
        let mut merge = Merge { files, selected, applied, kept: BTreeSet::new(), forced: BTreeSet::new() };
        merge.kept = self.kept_services(&merge);
        merge.forced = self.forced_services(&merge);
        let ids: BTreeSet<Text> = files.jobs.iter().chain(&self.jobs).map(|submitted| submitted.job.key.id.clone()).collect();
        self.jobs = ids.iter().filter_map(|id| self.merged_job(&merge, id)).collect();
        edit::apply_backups(&mut self.jobs, &merge.applied);
        for (path, items) in &files.variables {
            if path.rsplit('/').next().is_some_and(|service| merge.applied.contains(service)) {
                self.set_variable(path, items);
            }
        }
        Ok(ReleaseCause::Files(files.named.clone()))
    }

    fn kept_services(&mut self, Merge { files, selected, applied, .. }: &Merge<'_>) -> BTreeSet<Text> {
        let deployed = self.deployed;
        let mut kept = BTreeSet::new();
        let mut orphans = BTreeSet::new();
        for old in deployed.running().map(|running| &*running.job) {
            for group in old.groups.iter().filter(|group| !applied.contains(&group.name)) {
                if !files.lacks(&group.name) {
                    kept.insert(group.name.clone());
                } else if !files.removes_orphans {
                    orphans.insert((group.name.clone(), old.periodic.is_some()));
                    kept.insert(group.name.clone());
                }
            }
        }
        if !orphans.is_empty() {
            self.notes.push(Note::Orphans(orphans));
        }
        // Each version repeats the migrations, and they fail without a service that stays stopped. The next full release adds them again.
        let steps = deployed.services().filter(|group| group.run_once && kept.contains(&group.name));
        let is_missed = |name: &Text| !selected.contains(name) && deployed.is_down(name);
        if steps.flat_map(|step| &step.depends_on).any(|needed| is_missed(&needed.group)) {
            kept.retain(|name| !deployed.is_step(name));
        }
        kept
    }

    fn forced_services(&mut self, Merge { files, selected, applied, .. }: &Merge<'_>) -> BTreeSet<Text> {
        let deployed = self.deployed;
        let mut forced = files.outdated.clone();
        match files.recreation {
            Recreation::Named if !files.named.is_empty() => forced.extend(files.named.iter().cloned()),
            Recreation::Named | Recreation::All => forced.extend(selected.iter().cloned()),
            Recreation::IfChanged | Recreation::Never => {}
        }
        let has_lost_data = has_lost_image_volume(deployed);
        for (job, step) in groups(files).filter(|(_, group)| group.run_once && applied.contains(&group.name)) {
            let Some(current) = deployed.job(&job.key.id) else { continue };
            let is_undone = has_lost_data || current.undone_steps.contains(&step.name);
            let repeats_after_down = current.job.stop && (is_undone || !current.job.is_superseded(&step.name));
            if is_undone && !files.keeps_failed {
                self.notes.push(Note::StepUndone(step.name.clone()));
                forced.insert(step.name.clone());
            } else if repeats_after_down || (current.succeeded_steps.contains(&step.name) && repeats(files, step)) {
                forced.insert(step.name.clone());
            }
        }
        forced.retain(|name| applied.contains(name));
        forced.extend(self.retried.iter().filter(|name| has_crashed(deployed, name)).cloned());
        forced
    }

    /// Docker would run these steps again.
    pub(super) fn note_finished_steps(&mut self, changes: &BTreeMap<Text, ServiceChange>) {
        let Change::Files(files) = &self.submission.change else { return };
        if !files.is_explicit() {
            return;
        }
        let has_succeeded = |name: &Text| self.deployed.running().any(|running| running.succeeded_steps.contains(name));
        let finished: BTreeSet<Text> =
            files.selected().into_iter().filter(|name| has_succeeded(name) && !changes.contains_key(name)).collect();
        self.notes.extend(finished.into_iter().map(Note::StepFinished));
    }

    fn merged_job(&self, merge: &Merge<'_>, id: &str) -> Option<SubmittedJob> {
        let written = merge.files.jobs.iter().find(|submitted| *submitted.job.key.id == *id);
        let new = written.map(|submitted| &submitted.job);
        let old = self.deployed.running_job(id);
        // A superseded step keeps its marks and its shared volumes after `down` too, because any difference repeats it.
        let superseding =
            |group: &TaskGroup| self.deployed.job(id).map(|current| &*current.job).filter(|job| job.is_superseded(&group.name));
        let mut groups = Vec::new();
        for group in new.into_iter().flat_map(|job| &job.groups) {
            groups.extend(merge.group(group, old.or(superseding(group)).and_then(|old| old.group(&group.name))));
        }
        let is_missing = |former: &&TaskGroup| merge.kept.contains(&former.name) && new.is_none_or(|new| new.group(&former.name).is_none());
        let written_count = groups.len();
        groups.extend(old.into_iter().flat_map(|job| &job.groups).filter(is_missing).cloned());
        if let Some(old) = old.filter(|_| groups.len() > written_count) {
            // Another order would be another version, which repeats the steps.
            groups.sort_by_key(|group| old.groups.iter().position(|former| former.name == group.name).unwrap_or(usize::MAX));
        }
        for group in &mut groups {
            // No service waits for one that this release does not start.
            let is_selected = merge.selected.contains(&group.name);
            let stays_down = |name: &Text| is_selected && !merge.selected.contains(name) && self.deployed.is_down(name);
            let exists = |name: &Text| merge.applied.contains(name) || merge.kept.contains(name);
            group.depends_on.retain(|needed| exists(&needed.group) && !stays_down(&needed.group));
            if merge.forced.contains(&group.name) && self.deployed.job(id).is_some_and(|known| known.job.group(&group.name).is_some()) {
                edit::force_replacement(group, self.now);
            }
        }
        let applied = groups.iter().filter(|group| merge.applied.contains(&group.name)).count();
        // The text of the file would not be that of a job with other services.
        let is_whole = applied == groups.len() && new.is_some_and(|new| new.groups.len() == applied) && !merge.files.only_creates;
        let settings = if applied > 0 { new } else { old };
        let mut job = Job { groups: groups.into(), ..settings?.clone() };
        let former = old.or_else(|| job.groups.iter().find_map(superseding));
        edit::share_volumes(&mut job, former);
        if let Some(old) = old {
            edit::keep_pause(&mut job, old);
        }
        if let Some(schedule) = &mut job.periodic {
            schedule.enabled |= job.groups.iter().any(|group| self.started.contains(&group.name));
        }
        let source = if is_whole { written?.source.clone() } else { None };
        Some(SubmittedJob { job, source })
    }
}

impl Merge<'_> {
    /// The group for a service of the files. `None` if it is neither deployed nor selected.
    fn group(&self, written: &TaskGroup, former: Option<&TaskGroup>) -> Option<TaskGroup> {
        if !self.applied.contains(&written.name) {
            let mut group = former.filter(|former| self.kept.contains(&former.name))?.clone();
            if self.selected.contains(&group.name) && !self.files.only_creates {
                group.count = written.count;
            }
            return Some(group);
        }
        let mut group = written.clone();
        if let Some(former) = former {
            edit::keep_marks(&mut group, former);
        }
        edit::name_sender(&mut group, former, self.files.sender.as_deref());
        if self.files.only_creates {
            edit::only_create(&mut group);
        }
        Some(group)
    }
}

fn groups(files: &Files) -> impl Iterator<Item = (&Job, &TaskGroup)> {
    files.jobs.iter().flat_map(|SubmittedJob { job, .. }| job.groups.iter().map(move |group| (job, group)))
}

fn check(deployed: &Deployed, files: &Files) -> Result<(), Refusal> {
    let mut ids = BTreeSet::new();
    for SubmittedJob { job, .. } in &files.jobs {
        if job.project_key().as_ref() != Some(&deployed.key) || job.stop || !ids.insert(&job.key.id) {
            return Err(Refusal::ForeignJob(job.key.id.clone()));
        }
    }
    let paths: BTreeSet<Text> = groups(files).map(|(job, group)| job.variable_path(&group.name).into()).collect();
    if paths.is_empty() {
        return Err(Refusal::NoServices);
    }
    if let Some(path) = files.variables.keys().find(|path| !paths.contains(*path)) {
        return Err(Refusal::ForeignVariable(path.clone()));
    }
    match files.named.iter().find(|name| groups(files).all(|(_, group)| group.name != **name)) {
        Some(name) => Err(Refusal::UnknownService(name.clone())),
        None => Ok(()),
    }
}

/// Whether a container has failed for good. A failed step runs again without being replaced.
pub(super) fn has_crashed(deployed: &Deployed, service: &str) -> bool {
    !deployed.is_step(service) && deployed.containers(service).any(Container::has_failed)
}

/// Whether a finished step runs again although nothing has changed. The cluster cannot tell whether the files of a bind have changed.
fn repeats(files: &Files, step: &TaskGroup) -> bool {
    let has_bind = step.tasks.iter().any(|task| !task.node_mounts().is_empty());
    files.is_explicit() && (has_bind || files.named.contains(&step.name))
}

/// Whether the `VOLUME` of an image was lost with its node since the last migration. It may have held a database.
fn has_lost_image_volume(deployed: &Deployed) -> bool {
    let Some(main) = deployed.job(&deployed.key.id) else { return false };
    let steps = main.containers.iter().filter(|container| deployed.is_step(&container.service));
    let migrated_at = steps.map(|step| step.created_at).max();
    let mut causes = main.containers.iter().flat_map(|container| &container.causes);
    causes.any(|(cause, time)| *cause == EventCause::ImageVolumeLost && Some(*time) > migrated_at)
}
