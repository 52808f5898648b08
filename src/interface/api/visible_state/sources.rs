//! Selects sources, and their jobs.

use super::VisibleState;
use pannier_auth::{Capability, Resource};
use pannier_model::job_report::ProblemKind;
use pannier_model::source::{Source, SourceJob};
use pannier_model::{JobKey, Text};
use pannier_state::jobs::projects::VersionName;
use pannier_util::clock::Timestamp;
use pannier_wire::types::source as api;

impl VisibleState {
    /// By name. Their jobs have no diffs.
    pub fn sources(&self) -> Vec<api::Source> {
        self.state.objects::<Source>().filter_map(|source| self.describe_source(source, false)).collect()
    }

    pub fn source(&self, name: &str) -> Option<api::Source> {
        self.describe_source(self.state.named::<Source>(name)?, true)
    }

    /// The name of the source that a job belongs to, the job's record there, and its status.
    pub fn source_of_job(&self, key: &JobKey) -> Option<(&str, &SourceJob, &'static str)> {
        let is_visible = self.reads_job(key) && self.allows(Capability::SourceRead, Resource::Namespace(&key.namespace));
        let mut sources = self.state.objects::<Source>().filter(|source| is_visible && source.namespace == key.namespace);
        sources.find_map(|source| {
            let job = source.status.jobs.get(&key.id)?;
            Some((&*source.name, job, self.status_in_source(source, &key.id, job)))
        })
    }

    fn describe_source(&self, source: &Source, with_diffs: bool) -> Option<api::Source> {
        if !self.allows(Capability::SourceRead, Resource::Namespace(&source.namespace)) {
            return None;
        }
        let mut shown = api::Source::from(source);
        for preview in self.state.previews_of(source) {
            let api::Source { name, settings, preview_host: host, mut status, .. } = api::Source::from(&**preview);
            self.mark_failed_release(preview, &mut status);
            shown.previews.push(api::SourcePreview { name, branch: settings.branch, host, status });
        }
        for (id, job) in &source.status.jobs {
            let key = JobKey::new(source.namespace.clone(), id.clone());
            if !self.reads_job(&key) {
                continue;
            }
            let problems = self.state.job(&key).map(|job| self.state.condition(job, Timestamp::now()).problems).unwrap_or_default();
            if let Some(problem) = problems.iter().find(|problem| problem.kind == ProblemKind::Unplaced) {
                shown.notes.insert(0, format!("The job {:?} cannot be placed: {}.", &**id, problem.cause));
                if shown.status == "synced" {
                    "unplaced".clone_into(&mut shown.status);
                }
            }
            let shows_diff = with_diffs && !job.diff.is_empty() && self.allows(Capability::RegisterJob, Resource::Job(&key));
            shown.jobs.push(api::SourceJob {
                id: id.to_string(),
                file: job.file.to_string(),
                commit: job.commit.to_string(),
                running_commit: self.restored_commit(&key).filter(|commit| *commit != job.commit).unwrap_or_default().to_string(),
                status: self.status_in_source(source, id, job).to_owned(),
                diff: shows_diff.then(|| serde_json::from_str(&job.diff).ok()).flatten(),
            });
        }
        self.mark_failed_release(source, &mut shown.status);
        Some(shown)
    }

    /// The commit of the earlier version or release that a rollback has restored.
    pub fn restored_commit(&self, key: &JobKey) -> Option<Text> {
        let job = self.job(key)?;
        if let Some(project) = job.project_key() {
            job.release.as_ref()?.revert.as_ref()?;
            let VersionName::Release(number) = self.state.content_name(key, job.version) else { return None };
            return self.state.releases_of_project(&project).find(|release| release.number == number)?.commit.clone();
        }
        let versions = self.state.job_versions(key);
        let mut applied = versions.iter().filter_map(|version| Some((version, version.submitter.as_ref()?.commit.as_ref()?)));
        let (newest, _) = applied.next()?;
        if job.differs_only_in_counts(newest) {
            return None;
        }
        applied.find(|(version, _)| job.differs_only_in_counts(version)).map(|(_, commit)| commit.clone())
    }

    /// A source is not synced while the last finished release of one of its projects has failed.
    fn mark_failed_release(&self, source: &Source, status: &mut String) {
        if status.as_str() == "synced" && source.status.jobs.keys().any(|id| self.state.has_failed_release(source, id)) {
            "failed".clone_into(status);
        }
    }

    fn status_in_source(&self, source: &Source, id: &Text, job: &SourceJob) -> &'static str {
        if self.state.has_failed_release(source, id) { "failed" } else { job.state.name() }
    }
}
