//! The conditions of Compose projects whose latest release has failed. The command that submitted it may have returned long before.
//!
//! These conditions belong to the project's main job, and the next release ends them. If a source made the release, `rolled-back` also ends
//! when a later commit describes what runs. Cancelling a release starts no alert, unless its rollback fails.

use super::jobs::{EVENT_SHOWN, name_of};
use super::{Conditions, condition, failing_job};
use pannier_model::actor::ActorKind;
use pannier_model::condition::{Condition, ConditionKind, Importance, Subject};
use pannier_model::project_release::{ProjectRelease, ReleaseFailure, ReleasePhase, Rollback};
use pannier_model::source::SourceJobState;
use pannier_model::{Job, JobKey};
use pannier_state::State;
use pannier_state::problems::explanation::{namespace_flag, project_command};
use pannier_util::clock::Timestamp;

/// Call this after the conditions of jobs were added. It replaces those about the deployments of the same release.
pub(super) fn add(found: &mut Conditions, state: &State, now: Timestamp) {
    for release in state.objects::<ProjectRelease>() {
        let Some(failure) = &release.failure else { continue };
        let jobs = jobs_left_by(state, release);
        let Some(first) = jobs.first() else { continue };
        let report = Report { release, subject: &first.key, failure };
        let has_cause = found.all.values().filter(|other| !other.is_minor()).filter_map(failing_job).any(|key| *key == first.key);
        for condition in [report.rolled_back(state, now), report.failed(has_cause)].into_iter().flatten() {
            for job in &jobs {
                found.all.remove(&(Subject::Job(job.key.clone()), condition.kind));
            }
            let is_over = condition.kind == ConditionKind::RolledBack && is_withdrawn(state, release, &first.key);
            if !is_over {
                found.add(condition);
            }
        }
    }
}

/// Whether the source that made the release has since found, at another commit, that the restored job is as its files describe it.
/// That needs no release, which would otherwise end the condition.
fn is_withdrawn(state: &State, release: &ProjectRelease, job: &JobKey) -> bool {
    let Some(source) = state.source_of(job) else { return false };
    let is_author = release.author.as_ref().is_some_and(|author| author.kind == ActorKind::Source && author.name == source.name);
    let has_other_commit = source.status.applied.as_ref().is_some_and(|applied| release.commit.as_ref() != Some(&applied.id));
    // Until the poll after the rollback, the record is synced with the index of the release itself.
    let record = source.status.jobs.get(&job.id).filter(|record| record.job_index > release.create_index);
    is_author && has_other_commit && record.is_some_and(|record| record.state == SourceJobState::Synced)
}

/// The running jobs, beginning with the main one. Empty if anything but a schedule was changed or stopped after the release.
fn jobs_left_by<'a>(state: &'a State, release: &ProjectRelease) -> Vec<&'a Job> {
    if state.latest_release(&release.project).is_none_or(|latest| latest.number != release.number) {
        return Vec::new();
    }
    let versions = release.last_jobs();
    let mut jobs = state.jobs_of_project(&release.project);
    jobs.retain(|job| versions.contains_key(&job.key.id));
    if jobs.iter().any(|job| job.periodic.is_none() && !release.has_version(versions, job)) {
        return Vec::new();
    }
    jobs.into_iter().filter(|job| !job.stop).map(|job| &**job).collect()
}

struct Report<'a> {
    release: &'a ProjectRelease,
    /// The job by which channels and silences select the condition.
    subject: &'a JobKey,
    failure: &'a ReleaseFailure,
}

impl Report<'_> {
    fn rolled_back(&self, state: &State, now: Timestamp) -> Option<Condition> {
        let Rollback { spared, .. } = self.release.rollback.as_ref()?;
        if *self.failure == ReleaseFailure::Cancelled || now.waited_since(self.release.updated_at) >= EVENT_SHOWN {
            return None;
        }
        // The spared services come first, because a long text is cut.
        let mut cause = String::new();
        for service in spared {
            cause += &format!("service {service:?} keeps its new image, which may have upgraded its data; ");
        }
        cause += &self.cause();
        cause += "; this stays listed for an hour, or until the next release";
        let mut commands = Vec::new();
        if let ReleaseFailure::Service(failure) = self.failure
            && let Some(id) = failure.container.filter(|id| state.allocation(*id).is_some())
        {
            let namespace = namespace_flag(&self.subject.namespace);
            commands.push(format!("pannier alloc status{namespace} {}", id.short()));
            commands.push(format!("pannier alloc logs{namespace} -stderr {}", id.short()));
        }
        commands.push(self.command("history"));
        Some(self.condition(ConditionKind::RolledBack, "was rolled back", &cause, &commands))
    }

    /// `has_cause`: another condition says that the containers do not work.
    fn failed(&self, has_cause: bool) -> Option<Condition> {
        let mut commands = vec![self.command("ps"), self.command("history")];
        if let Some(rollback) = &self.release.rollback {
            let cause = format!("after release {} was undone, {}", self.release.number, rollback.failure.as_ref()?);
            return Some(self.condition(ConditionKind::DeploymentFailed, "does not work after its rollback", &cause, &commands));
        }
        if self.release.phase != ReleasePhase::Failed || *self.failure == ReleaseFailure::Cancelled {
            return None;
        }
        let is_new = self.release.base.jobs.is_empty();
        if !is_new {
            commands.push(self.command("rollback"));
        }
        let failed = self.condition(ConditionKind::DeploymentFailed, "has a failed release", &self.cause(), &commands);
        Some(Condition { importance: Importance::Effect.when(is_new && has_cause), ..failed })
    }

    fn cause(&self) -> String {
        format!("release {} failed: {}", self.release.number, self.failure)
    }

    fn command(&self, verb: &str) -> String {
        project_command(verb, &self.release.project)
    }

    fn condition(&self, kind: ConditionKind, predicate: &str, cause: &str, commands: &[String]) -> Condition {
        let title = format!("Project {} {predicate}", name_of(&self.release.project));
        let subject = Subject::Job(self.subject.clone());
        Condition { since: Some(self.release.updated_at), ..condition(kind, subject, &self.subject.id, &title, cause, commands) }
    }
}
