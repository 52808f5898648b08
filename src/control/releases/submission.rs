//! What a user or a source asks of a project. The types have no `Debug`, because they contain secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Deployed;
use pannier_model::actor::Actor;
use pannier_model::project_release::{Definition, FailurePolicy};
use pannier_model::variable::Items;
use pannier_model::{Job, Text, job_report, project};

#[derive(Clone)]
pub struct Submission {
    pub change: Change,
    pub policy: FailurePolicy,
    /// A service may get another volume in the place of its present one.
    pub switches_volumes: bool,
    pub author: Option<Arc<Actor>>,
    pub commit: Option<Text>,
}

#[derive(Clone)]
pub enum Change {
    Files(Box<Files>),
    /// Stores values for interpolation, and gives them to the services that use them.
    Values(Items),
    /// Sets the numbers of containers, and starts these services.
    Scale(BTreeMap<Text, u32>),
    /// Starts exactly these services, as they are deployed.
    Start(BTreeSet<Text>),
    Remove(BTreeSet<Text>),
    Rollback {
        target: RollbackTarget,
        repeats_steps: bool,
    },
    /// One of the project's jobs, with new digests for its followed tags.
    Image(Box<Job>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackTarget {
    /// See [`Deployed::previous`].
    Previous,
    Release(u64),
    /// This version of the main job, with the other jobs as they were then.
    JobVersion(u64),
}

/// Converted files, and what to take from them. The default deploys all, and leaves orphans alone.
#[derive(Clone, Default)]
pub struct Files {
    pub definition: Definition,
    pub jobs: Vec<SubmittedJob>,
    /// The secrets of the services, by path.
    pub variables: BTreeMap<Text, Items>,
    /// New values of `compose env`, with which the files were converted.
    pub values: Items,
    /// The services of the files that are not selected, such as by their profiles. They stay as they are.
    pub inactive: BTreeSet<Text>,
    /// Only these services, and those that they depend on. Empty: all.
    pub named: BTreeSet<Text>,
    pub skips_dependencies: bool,
    pub recreation: Recreation,
    /// The services whose tag names another image than they run.
    pub outdated: BTreeSet<Text>,
    pub removes_orphans: bool,
    /// New services get no containers yet, and the others stay as they are.
    pub only_creates: bool,
    /// Any change of a deployed service is refused.
    pub only_adds: bool,
    /// Unchanged services stay stopped, and schedules stay paused.
    pub keeps_stopped: bool,
    /// Unchanged services do not try again after a failure. A source sets it for its polls.
    pub keeps_failed: bool,
    /// Identifies the clone that sends the files of binds.
    pub sender: Option<Text>,
}

#[derive(Clone)]
pub struct SubmittedJob {
    pub job: Job,
    /// The job in HCL.
    pub source: Option<Arc<job_report::Submission>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recreation {
    #[default]
    IfChanged,
    Never,
    /// Also the unchanged containers of the named services.
    Named,
    All,
}

impl Submission {
    pub fn new(change: Change) -> Self {
        Self { change, policy: FailurePolicy::default(), switches_volumes: false, author: None, commit: None }
    }

    /// The values of `compose env` that it sets, if there are any.
    pub fn values(&self) -> Option<&Items> {
        let values = match &self.change {
            Change::Files(files) => &files.values,
            Change::Values(values) => values,
            _ => return None,
        };
        (!values.is_empty()).then_some(values)
    }

    /// The variables that its plan compares, and may write.
    pub fn variable_paths(&self, deployed: &Deployed) -> BTreeSet<Text> {
        match &self.change {
            Change::Files(files) => {
                let of_values = self.values().map(|_| project::values_path(&deployed.key.id).into());
                files.variables.keys().cloned().chain(of_values).collect()
            }
            Change::Values(_) => {
                let mut paths = BTreeSet::from([project::values_path(&deployed.key.id).into()]);
                for job in deployed.running().map(|running| &running.job) {
                    let marked = job.groups.iter().filter(|group| group.variable_mark().is_some());
                    paths.extend(marked.map(|group| Text::from(job.variable_path(&group.name))));
                }
                paths
            }
            _ => BTreeSet::new(),
        }
    }
}

impl Files {
    /// Whether somebody has asked for all of the selection to run, as with `up`.
    pub fn is_explicit(&self) -> bool {
        !self.keeps_stopped && !self.keeps_failed && !self.only_adds && !self.only_creates
    }

    /// Whether a deployed service of this name is an orphan.
    pub fn lacks(&self, service: &Text) -> bool {
        !self.inactive.contains(service) && self.jobs.iter().all(|submitted| submitted.job.group(service).is_none())
    }

    /// The services that must run afterwards.
    pub fn selected(&self) -> BTreeSet<Text> {
        let groups = || self.jobs.iter().flat_map(|submitted| &submitted.job.groups);
        if self.named.is_empty() {
            return groups().map(|group| group.name.clone()).collect();
        }
        if self.skips_dependencies {
            return self.named.clone();
        }
        crate::deployed::with_dependencies(self.named.iter().cloned(), |name| groups().find(|group| *group.name == *name))
    }
}
