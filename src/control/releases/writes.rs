//! What a plan or a step changes in the cluster. The leader writes all of it with one command.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{Deployed, SubmittedJob};
use pannier_model::actor::Actor;
use pannier_model::project_release::{ProjectRelease, Versions};
use pannier_model::variable::Items;
use pannier_model::{Job, Text};

/// It has no `Debug`, because the variables are secret.
#[derive(Clone, Default)]
pub struct Writes {
    /// These are deleted first.
    pub forgotten: Vec<Arc<ProjectRelease>>,
    /// Each has the `modify_index` of the stored release, or 0. The newest comes last.
    pub releases: Vec<ProjectRelease>,
    pub variables: Vec<VariableWrite>,
    pub deleted_variables: BTreeSet<Text>,
    /// The names of `compose env` that get back the values which the reverted jobs had.
    pub restored_values: BTreeSet<Text>,
    /// A job comes before those that depend on it.
    pub jobs: Vec<JobWrite>,
    /// The finished steps that the registered jobs do not repeat.
    pub kept_steps: BTreeSet<Text>,
    pub submitter: Option<Arc<Actor>>,
    /// Identifies the request, so that its repetitions keep their place among the releases that wait.
    pub ticket: Option<u64>,
}

#[derive(Clone)]
pub struct VariableWrite {
    pub path: Text,
    pub items: Items,
    /// The variable's modify index; 0 if it is new.
    pub check_index: u64,
}

/// Each write gives its job one new version.
#[derive(Clone)]
pub struct JobWrite {
    pub id: Text,
    /// The job's `job_modify_index`; 0 if it is new.
    pub check_index: u64,
    /// The versions from this one on have failed.
    pub failed_since: Option<u64>,
    pub action: JobAction,
}

#[derive(Clone)]
pub enum JobAction {
    /// The variable mark 0 stands for the index at which the group's variable is written.
    Register(Box<SubmittedJob>),
    /// The unchanged job tries again.
    Retry,
    Revert(Box<Reversion>),
    Stop,
}

/// An earlier version runs again, with its images and variables.
#[derive(Clone)]
pub struct Reversion {
    /// It has the number of that version, but the running groups of the `spared` services.
    pub job: Job,
    /// These services also keep their images and variables.
    pub spared: BTreeSet<Text>,
    /// The values of `compose env` stay as they are now.
    pub keeps_values: bool,
    pub repeats_steps: bool,
}

impl Writes {
    pub fn is_empty(&self) -> bool {
        self.forgotten.is_empty() && self.releases.is_empty() && self.variables.is_empty() && self.jobs.is_empty()
    }

    pub(crate) fn of_release(release: ProjectRelease) -> Self {
        Self { releases: vec![release], ..Self::default() }
    }

    /// Adds a write that fails if somebody else changes the job first.
    pub(crate) fn add_job(&mut self, deployed: &Deployed, id: &Text, action: JobAction) {
        let check_index = deployed.job(id).map_or(0, |current| current.job.job_modify_index);
        self.jobs.push(JobWrite { id: id.clone(), check_index, failed_since: None, action });
        // The main job may depend on global services.
        self.jobs.sort_by_key(|write| (!matches!(write.action, JobAction::Stop), write.id == deployed.key.id));
    }

    /// The jobs that run after these writes.
    pub(crate) fn versions(&self, deployed: &Deployed) -> Versions {
        let mut versions = deployed.versions();
        for write in &self.jobs {
            match write.action {
                JobAction::Stop => versions.remove(&write.id),
                _ => versions.insert(write.id.clone(), deployed.job(&write.id).map_or(0, |current| current.job.version + 1)),
            };
        }
        versions
    }
}
