//! Finds the parts of a Compose project, and describes the command that changes them together.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::objects::{AgreedLevel, AnyWrite, Listed as _};
use crate::{State, Submission};
use pannier_model::actor::Actor;
use pannier_model::project::{self, Defaults, ProjectRecord};
use pannier_model::project_release::{ProjectRelease, Versions};
use pannier_model::variable::VariableChange;
use pannier_model::{Evaluation, Job, JobKey, Text, Volume};
use pannier_util::clock::Timestamp;

/// If one part is rejected, none is applied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProjectChange {
    pub project: JobKey,
    /// Also the write of its [`ProjectRecord`].
    pub releases: Vec<AnyWrite>,
    /// By path.
    pub variables: Vec<(Text, VariableChange)>,
    pub jobs: Vec<JobChange>,
    pub submitter: Option<Arc<Actor>>,
    pub at: Timestamp,
    /// The index at which the leader saw no running step. The change is rejected if the scheduler has placed one since.
    #[serde(default)]
    pub steps_checked_at: Option<u64>,
}

/// Each change gives its job one new version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct JobChange {
    pub id: Text,
    /// The job's `job_modify_index`; 0 if there is no such job.
    pub check_index: u64,
    /// The versions from this one on have failed, so none of them is stable.
    pub failed_since: Option<u64>,
    pub version: NextVersion,
    pub evaluation: Option<Box<Evaluation>>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum NextVersion {
    /// The variable mark 0 stands for the index of this command.
    Specification(Arc<Job>, Option<Arc<Submission>>),
    Repeated,
    Stopped,
}

/// What people call a version of a job. A Compose project counts in releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionName {
    /// No stored release has the version.
    Version(u64),
    /// The first stored release that has it.
    Release(u64),
    /// It was registered to undo this release.
    RollbackOf(u64),
}

impl VersionName {
    /// For a heading, or the beginning of a sentence.
    pub fn capitalized(self) -> String {
        let mut text = self.to_string();
        text[..1].make_ascii_uppercase();
        text
    }

    pub fn release(self) -> Option<u64> {
        if let Self::Release(number) = self { Some(number) } else { None }
    }

    /// For a cell or a chart.
    pub fn short(self) -> String {
        match self {
            Self::Version(number) => format!("v{number}"),
            Self::Release(_) => self.to_string(),
            Self::RollbackOf(number) => format!("release {number} undone"),
        }
    }
}

impl fmt::Display for VersionName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(number) => write!(formatter, "version {number}"),
            Self::Release(number) => write!(formatter, "release {number}"),
            Self::RollbackOf(number) => write!(formatter, "the rollback of release {number}"),
        }
    }
}

impl State {
    pub fn version_name(&self, key: &JobKey, version: u64) -> VersionName {
        let unreleased = VersionName::Version(version);
        let Some(job) = self.job(key) else { return unreleased };
        let Some(project) = job.project_key() else { return unreleased };
        let has_it = |versions: &Versions| versions.get(&key.id) == Some(&version);
        // A job that was purged and registered again counts its versions anew.
        for release in self.releases_of_project(&project).filter(|release| job.create_index <= release.create_index) {
            if has_it(&release.jobs) {
                return VersionName::Release(release.number);
            }
            if has_it(release.last_jobs()) {
                return VersionName::RollbackOf(release.number);
            }
        }
        unreleased
    }

    /// Names what a version runs: for a complete rollback, that is the release which it has restored.
    pub fn content_name(&self, key: &JobKey, version: u64) -> VersionName {
        let name = self.version_name(key, version);
        let VersionName::RollbackOf(number) = name else { return name };
        let Some(project) = self.job(key).and_then(|job| job.project_key()) else { return name };
        let Some(undone) = self.releases_of_project(&project).find(|release| release.number == number) else { return name };
        let is_complete = undone.rollback.as_ref().is_some_and(|rollback| rollback.spared.is_empty());
        match undone.base.release {
            Some(restored) if is_complete => VersionName::Release(restored),
            _ => name,
        }
    }

    /// Stopped jobs are included.
    pub fn jobs_of_project(&self, key: &JobKey) -> Vec<&Arc<Job>> {
        let key_of = |id: String| JobKey::new(key.namespace.clone(), id);
        let fixed = project::job_ids(&key.id).map(|id| self.job(&key_of(id)));
        let first = key_of(Job::one_off_prefix(&key.id));
        let has_prefix = |job: &&Arc<Job>| job.key.namespace == first.namespace && job.key.id.starts_with(&*first.id);
        let scheduled = self.jobs.range(first.clone()..).map(|(_, job)| job).take_while(has_prefix);
        fixed.into_iter().flatten().chain(scheduled).filter(|job| job.project() == Some(&*key.id)).collect()
    }

    /// The oldest comes first.
    pub fn releases_of_project(&self, key: &JobKey) -> impl DoubleEndedIterator<Item = &Arc<ProjectRelease>> + use<'_> {
        let rows = ProjectRelease::rows(&self.objects).range((key.clone(), 0)..=(key.clone(), u64::MAX));
        rows.filter_map(|(_, row)| ProjectRelease::from_any(row))
    }

    pub fn latest_release(&self, key: &JobKey) -> Option<&Arc<ProjectRelease>> {
        self.releases_of_project(key).next_back()
    }

    /// The defaults of a project whose files name none.
    pub fn project_defaults(&self, key: &JobKey) -> Defaults {
        if let Some(job) = self.jobs_of_project(key).first() {
            return Defaults::of_job(job);
        }
        if self.has_traces_of_project(key) {
            return self.object::<ProjectRecord>(key).map_or(Defaults::Legacy, |record| record.defaults);
        }
        Defaults::Docker
    }

    /// Whether anything shows that the project was deployed. Values of `compose env` and imported volumes may precede that.
    pub fn has_traces_of_project(&self, key: &JobKey) -> bool {
        if self.latest_release(key).is_some() || !self.jobs_of_project(key).is_empty() {
            return true;
        }
        if self.volumes_with_prefix(&key.namespace, "").any(|volume| self.is_left_by_project(volume, &key.id)) {
            return true;
        }
        let values = project::values_path(&key.id);
        project::job_ids(&key.id).iter().any(|id| {
            let prefix = format!("nomad/jobs/{id}/");
            self.variables(&prefix).any(|row| row.key.namespace == key.namespace && *row.key.path != *values)
        })
    }

    /// A deleted volume counts, because it can be recovered.
    fn is_left_by_project(&self, volume: &Volume, name: &str) -> bool {
        let mut users: Vec<&str> = self.claims_of_volume(volume.id).map(|claim| &*claim.job.id).collect();
        users.extend(volume.creator.as_ref().map(|creator| &*creator.job));
        if project::job_ids(name).iter().any(|id| users.contains(&id.as_str())) {
            return true;
        }
        // An import or `compose run` may also prepare a new project. So their volumes only count if they precede the upgrade to 0.17.
        if self.object::<AgreedLevel>(&()).is_some_and(|agreed| agreed.create_index < volume.create_index) {
            return false;
        }
        if users.is_empty() {
            return volume.name.starts_with(&format!("{name}_"));
        }
        let prefix = Job::one_off_prefix(name);
        users.iter().any(|id| id.starts_with(&prefix))
    }

    /// Whether a release needs this version of a job.
    pub fn is_kept_by_release(&self, version: &Job) -> bool {
        version.project_key().is_some_and(|key| self.releases_of_project(&key).any(|release| release.keeps(version)))
    }
}
