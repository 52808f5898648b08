//! Makes the stored release of a plan, and closes the history before it.

use std::sync::Arc;

use super::Draft;
use super::comparison::Comparison;
use crate::{Change, Deployed, Writes};
use pannier_model::project::values_path;
use pannier_model::project_release::{Base, Definition, ProjectRelease, ReleaseCause, ReleasePhase, ServiceChange};

/// The largest size of all stored files of a release, in bytes. Each of its phases writes them to the log.
const MAX_TEXT: usize = 256 << 10;

impl Draft<'_> {
    pub(super) fn record(&self, comparison: Comparison) -> Writes {
        let Comparison { mut writes, changes, roles, starts, .. } = comparison;
        writes.variables.clone_from(&self.variables);
        writes.restored_values = self.undone_values().unwrap_or_default();
        writes.submitter.clone_from(&self.submission.author);
        let only_starts = writes.jobs.is_empty() && changes.values().all(|change| *change == ServiceChange::Started);
        let cause = match only_starts && !self.has_new_files() {
            true if changes.is_empty() => return writes,
            true => ReleaseCause::Start,
            false => self.cause.clone(),
        };
        let mut history = self.deployed.clone();
        if history.finished_start().is_some() {
            writes.forgotten.extend(history.releases.pop());
        }
        let interrupted = self.close_history(&mut history, &mut writes, only_starts && self.has_new_files());
        let mut jobs = writes.versions(self.deployed);
        jobs.retain(|id, _| self.jobs.iter().any(|submitted| submitted.job.key.id == *id));
        let created = self.variables.iter().filter(|variable| variable.check_index == 0 && *variable.path != values_path(&history.key.id));
        let set_values = self.submission.values().into_iter().flat_map(|values| values.keys()).map(|name| name.as_str().into()).collect();
        let mut release = ProjectRelease {
            author: self.submission.author.clone(),
            commit: self.submission.commit.clone(),
            definition: self.definition(),
            changes,
            jobs,
            base: Base { release: history.current().map(|current| current.number), jobs: self.deployed.versions() },
            policy: self.submission.policy,
            roles,
            starts,
            set_values,
            created_variables: created.map(|variable| variable.path.clone()).collect(),
            ..ProjectRelease::new(history.key.clone(), next_number(&history), cause, self.now)
        };
        release.set_values.extend(writes.restored_values.iter().cloned());
        if let Some(earlier) = with_same_files(&history, &release.cause) {
            release.commit.clone_from(&earlier.commit);
            // A new image or a removal is a change that the next rollback should undo.
            if !matches!(release.cause, ReleaseCause::Image | ReleaseCause::Removal) {
                release.origin = earlier.origin;
            }
        }
        let only_repeats = release.changes.values().all(|change| matches!(change, ServiceChange::Repeated | ServiceChange::Started));
        if let Some(current) = history.current().filter(|current| current.definition == release.definition)
            && only_repeats
            && matches!(release.cause, ReleaseCause::Files(_))
        {
            // A rollback would find nothing to undo.
            release.origin = current.origin;
        }
        if let Some(interrupted) = interrupted {
            self.continue_release(&mut release, &interrupted);
        }
        writes.forgotten.extend(history.outdated_releases(&release));
        writes.releases.push(release);
        writes
    }

    pub(super) fn definition(&self) -> Arc<Definition> {
        let Change::Files(files) = &self.submission.change else {
            return with_same_files(self.deployed, &self.cause).map(|release| Arc::clone(&release.definition)).unwrap_or_default();
        };
        let mut definition = files.definition.clone();
        if definition.files.iter().map(|file| file.text.len()).sum::<usize>() > MAX_TEXT {
            definition.files.iter_mut().for_each(|file| file.text = "".into());
        }
        if let Some(current) = self.deployed.current() {
            // The services that stay keep their settings.
            let selected = files.selected();
            definition.services.retain(|name, _| selected.contains(name));
            let kept = current.definition.services.iter().filter(|(name, _)| !selected.contains(*name) && self.service(name).is_some());
            definition.services.extend(kept.map(|(name, settings)| (name.clone(), settings.clone())));
            if files.only_adds {
                definition.files.clone_from(&current.definition.files);
            }
        }
        Arc::new(definition)
    }

    /// Whether whole files are worth a release, even if they change no job.
    fn has_new_files(&self) -> bool {
        let Change::Files(files) = &self.submission.change else { return false };
        let is_whole = files.named.is_empty() && !files.only_creates && files.recreation != crate::Recreation::Never;
        let is_known = || self.deployed.current().is_some_and(|current| current.definition == self.definition());
        is_whole && !(self.deployed.is_released() && is_known())
    }

    /// Ends the open release, or adds one for jobs that were registered without a release. Returns the release whose work is unfinished.
    fn close_history(&self, history: &mut Deployed, writes: &mut Writes, adopts_itself: bool) -> Option<ProjectRelease> {
        let is_released = history.is_released();
        let mut interrupted = None;
        if let Some(latest) = history.releases.last_mut().filter(|latest| latest.phase.is_open()) {
            let closed = crate::step::interrupted(self.deployed, latest, self.now);
            interrupted = is_released.then(|| closed.clone());
            *latest = Arc::new(closed.clone());
            writes.releases.push(closed);
        }
        let newest = self.deployed.running().map(|running| &running.job).max_by_key(|job| job.job_modify_index);
        if !is_released
            && !adopts_itself
            && let Some(newest) = newest
        {
            let mut containers = self.deployed.running().flat_map(|running| &running.containers);
            let has_trouble = containers.any(|container| container.is_wanted && container.is_troubled());
            let adoption = ProjectRelease {
                author: newest.submitter.clone(),
                commit: newest.submitter.as_ref().and_then(|author| author.applied_commit().cloned()),
                jobs: history.versions(),
                phase: if has_trouble { ReleasePhase::Superseded } else { ReleasePhase::Succeeded },
                ..ProjectRelease::new(history.key.clone(), next_number(history), ReleaseCause::Adoption, newest.submit_time)
            };
            history.releases.push(Arc::new(adoption.clone()));
            writes.releases.push(adoption);
        }
        interrupted
    }

    /// Takes over the work of an interrupted release, so that a quick second change lets no bad release pass.
    fn continue_release(&self, release: &mut ProjectRelease, interrupted: &ProjectRelease) {
        for ((service, index), started_at) in &interrupted.starts {
            release.starts.entry((service.clone(), *index)).or_insert(*started_at);
        }
        if !interrupted.policy.goes_back || interrupted.base.jobs.is_empty() {
            return;
        }
        for (service, role) in interrupted.roles.iter().filter(|(service, _)| self.service(service).is_some()) {
            let own = release.roles.entry(service.clone()).or_insert(*role);
            *own = (*own).max(*role);
        }
        if let Some(rollback) = &interrupted.rollback {
            release.fallback = interrupted.fallback.clone().or_else(|| (!rollback.spared.is_empty()).then(|| interrupted.base.clone()));
        } else if interrupted.phase.has_worked() {
            release.fallback = Some(interrupted.fallback.as_ref().unwrap_or(&interrupted.base).clone());
        } else {
            release.base.clone_from(&interrupted.base);
            release.fallback.clone_from(&interrupted.fallback);
            release.created_variables.extend(interrupted.created_variables.iter().cloned());
        }
        release.set_values.extend(interrupted.set_values.iter().cloned());
        release.policy.goes_back |= !matches!(release.cause, ReleaseCause::Files(_));
    }
}

fn next_number(history: &Deployed) -> u64 {
    history.latest().map_or(1, |latest| latest.number + 1)
}

/// The release whose files a release with this cause runs.
fn with_same_files<'a>(history: &'a Deployed, cause: &ReleaseCause) -> Option<&'a Arc<ProjectRelease>> {
    match cause {
        ReleaseCause::Files(_) | ReleaseCause::Adoption => None,
        ReleaseCause::Rollback(number) => history.release((*number)?),
        _ => history.current(),
    }
}
