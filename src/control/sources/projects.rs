//! Decides whether a sync releases a Compose project. Its jobs are written together, and wait together after a rollback.
//!
//! A source does not wait for the result of a release. After a rollback, it shows all jobs of the project as `reverted`. Unchanged services
//! that were stopped stay stopped. So does a crashed service that never restarts, and a change of a service that depends on it is refused
//! until it is started.

use super::decision::{Decision, Facts, Planned, differs, is_revert, stored_diff};
use pannier_gitops::plan::{Action, PlannedProject, Step};
use pannier_model::actor::ActorKind;
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ReleasePhase};
use pannier_model::security::Digest;
use pannier_model::source::{SourceJob, SourceJobState};
use pannier_model::{JobKey, Text};

/// The digest of a job that the files no longer give. No input has it.
const REMOVED: Digest = [u8::MAX; 32];

/// A job of the files, or one that their release stops.
struct Member<'a> {
    id: Text,
    step: Option<&'a Step>,
    digest: Digest,
    record: SourceJob,
}

impl Facts<'_> {
    /// Returns whether the project is released.
    pub(super) fn add_project(
        &self,
        decision: &mut Decision<'_>,
        project: &PlannedProject,
        steps: &[Planned<'_>],
        room: &mut usize,
    ) -> bool {
        let key = self.key(&project.name);
        let members = self.members(&key, project, steps);
        let applied_at = members.iter().filter(|member| member.step.is_some()).map(|member| member.record.job_index).max().unwrap_or(0);
        let is_new = members.iter().any(|member| member.record.digest != Some(member.digest));
        let was_reverted = members.iter().any(|member| member.record.state == SourceJobState::Reverted);
        let is_reverted = was_reverted || self.has_gone_back(&key, applied_at);
        let has_changes = !project.stopped_jobs.is_empty() || steps.iter().any(|(step, _)| differs(step));
        let is_applied = !has_changes || (!is_new && !self.options.force && self.is_being_released(&key, applied_at));
        let state = match is_applied {
            true if self.options.redeploys && self.has_failed(&key) => SourceJobState::Pending,
            true => SourceJobState::Synced,
            false if is_new || self.options.force => SourceJobState::Pending,
            false if is_reverted => SourceJobState::Reverted,
            false if self.source.settings.corrects_drift => SourceJobState::Pending,
            false => SourceJobState::Drifted,
        };
        if state == SourceJobState::Reverted {
            decision.rollbacks.extend(self.rollback_since(&key, applied_at).map(rollback_note));
        }
        for Member { id, step, digest, mut record } in members {
            if !has_changes && (is_new || is_reverted) {
                record.set_applied(digest, self.commit, project.index.max(applied_at), None);
            }
            record.state = match (state, step) {
                // Somebody else has added this job, so the source does not claim it.
                (SourceJobState::Drifted, None) if !self.source.claims(&id) => continue,
                (SourceJobState::Drifted, Some(step)) if step.action == Action::Create => SourceJobState::Missing,
                (SourceJobState::Drifted, Some(step)) if !differs(step) => SourceJobState::Synced,
                _ => state,
            };
            record.pending = self.pending_input(record.state, digest);
            record.diff = step.map(|step| stored_diff(step, record.state, room)).unwrap_or_default();
            record.file = steps[0].0.file.as_str().into();
            decision.status.jobs.insert(id, record);
        }
        state == SourceJobState::Pending
    }

    fn members<'a>(&self, key: &JobKey, project: &PlannedProject, steps: &[Planned<'a>]) -> Vec<Member<'a>> {
        let mut members = Vec::new();
        for (step, digest) in steps.iter().copied() {
            members.push(Member { id: step.name.as_str().into(), step: Some(step), digest, record: self.record_of(step, digest) });
        }
        for id in &project.stopped_jobs {
            let unknown =
                || SourceJob { digest: Some(REMOVED), commit: self.commit.clone(), job_index: project.index, ..SourceJob::default() };
            let record = self.source.status.jobs.get(id.as_str()).cloned().unwrap_or_else(unknown);
            members.push(Member { id: id.as_str().into(), step: None, digest: REMOVED, record });
        }
        // A leader may have died between its release and the status. The versions of the jobs tell only of those that it has changed.
        let Some((release, commit)) = self.last_own_release(key) else { return members };
        for member in members.iter_mut().filter(|member| self.source.claims(&member.id) && member.record.job_index < release.create_index) {
            let digest = self.input_of(&member.id, commit, Some(member.digest));
            member.record.set_applied(digest, commit, release.create_index, None);
        }
        members
    }

    /// With its commit. A release with parked routes does not count.
    fn last_own_release(&self, key: &JobKey) -> Option<(&ProjectRelease, &Text)> {
        self.state.releases_of_project(key).rev().filter(|release| release.cause != ReleaseCause::Adoption).find_map(|release| {
            let author = release.author.as_ref().filter(|author| author.kind == ActorKind::Source && author.name == self.source.name)?;
            Some((&**release, author.applied_commit()?))
        })
    }

    /// Whether the applied release is unfinished, and nothing else has changed. A job that it removes may then still run.
    fn is_being_released(&self, key: &JobKey, applied_at: u64) -> bool {
        let applied = self.state.latest_release(key).filter(|release| release.create_index <= applied_at && release.rollback.is_none());
        applied.is_some_and(|release| pannier_releases::needs_steps(release))
            && self.state.jobs_of_project(key).iter().all(|job| job.job_modify_index <= applied_at)
            && applied.is_some_and(|release| release.jobs.keys().all(|id| self.state.job(&self.key(id)).is_some()))
    }

    fn has_failed(&self, key: &JobKey) -> bool {
        self.state.latest_release(key).is_some_and(|release| release.phase == ReleasePhase::Failed)
            || self.state.jobs_of_project(key).iter().any(|job| !job.stop && self.state.failed_deployment_of(job).is_some())
    }

    fn has_gone_back(&self, key: &JobKey, applied_at: u64) -> bool {
        let mut versions = self.state.jobs_of_project(key).into_iter().flat_map(|job| self.state.job_versions(&job.key));
        versions.any(|job| job.job_modify_index > applied_at && job.submitter.as_deref().is_some_and(is_revert))
            || self.rollback_since(key, applied_at).is_some()
    }

    /// The last release that is a rollback, or was rolled back, after this index.
    fn rollback_since(&self, key: &JobKey, index: u64) -> Option<&ProjectRelease> {
        self.state.releases_of_project(key).rev().map(|release| &**release).find(|release| match &release.rollback {
            Some(_) => release.create_index >= index,
            None => matches!(release.cause, ReleaseCause::Rollback(_)) && release.create_index > index,
        })
    }
}

pub(super) fn rollback_note(release: &ProjectRelease) -> String {
    let ProjectRelease { project: JobKey { id, .. }, number, .. } = release;
    match release.failure.as_ref().filter(|_| release.rollback.is_some()) {
        Some(failure) => format!("Release {number} of the project {id:?} was rolled back: {failure}"),
        None => format!("A user has rolled the project {id:?} back with release {number}; `pannier compose history -p {id}` says more."),
    }
}
