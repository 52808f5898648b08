//! A release of a Compose project: one change of all its jobs and variables, which the leader finishes or undoes.
//!
//! A release names versions of jobs. These have the specifications, the digests of the images and the variables, in [`crate::release`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::actor::Actor;
use crate::project::GLOBAL_SUFFIX;
use crate::{AllocId, Job, JobKey, Text};
use pannier_util::clock::Timestamp;

/// The format level that added releases of projects.
pub const SINCE: u32 = 17;

/// The jobs that run, each with its version.
pub type Versions = BTreeMap<Text, u64>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProjectRelease {
    pub project: JobKey,
    /// Counts from 1.
    pub number: u64,
    /// The release whose files it runs.
    pub origin: u64,
    pub cause: ReleaseCause,
    pub author: Option<Arc<Actor>>,
    pub commit: Option<Text>,
    pub definition: Arc<Definition>,
    pub changes: BTreeMap<Text, ServiceChange>,
    pub jobs: Versions,
    /// What runs again if the release fails.
    pub base: Base,
    /// What ran before `base`, if that was still being observed.
    pub fallback: Option<Base>,
    pub policy: FailurePolicy,
    pub roles: BTreeMap<Text, Role>,
    /// The containers to start or restart in place, by service and index. Each has its last start before the release, by its node's clock.
    pub starts: BTreeMap<(Text, u32), Timestamp>,
    /// The paths of the variables that did not exist before.
    pub created_variables: BTreeSet<Text>,
    /// The names of `compose env` that it has set. A failure restores them.
    pub set_values: BTreeSet<Text>,
    pub phase: ReleasePhase,
    pub failure: Option<ReleaseFailure>,
    pub rollback: Option<Rollback>,
    pub submitted_at: Timestamp,
    /// When all its services had started.
    pub started_at: Option<Timestamp>,
    /// When the phase began.
    pub updated_at: Timestamp,
    pub create_index: u64,
    pub modify_index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseCause {
    /// With the services that were named. Empty: all.
    Files(BTreeSet<Text>),
    /// With the names of the values.
    Values(BTreeSet<Text>),
    Scale,
    Start,
    Removal,
    /// With the number of the restored release, if the restored versions are those of one.
    Rollback(Option<u64>),
    /// A followed tag names another image.
    Image,
    /// The jobs were registered one by one, as programs before 0.17 do.
    Adoption,
}

/// What the files say beyond the jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The Compose files in the order of merging.
    pub files: Vec<SourceFile>,
    /// Only the services with other settings than the default ones.
    pub services: BTreeMap<Text, ServiceSettings>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// Relative to the project's directory.
    pub name: Text,
    /// Without secret values. Empty if the files are too large to keep, or if a secret cannot be hidden.
    pub text: Text,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSettings {
    /// The service restarts when one of these is replaced.
    pub restarts_with: BTreeSet<Text>,
    /// Several containers would run on different nodes.
    pub spreads_replicas: bool,
    /// Its failure leaves the project as it is.
    pub pauses_on_failure: bool,
    /// The names of the volumes of which each replica needs its own.
    pub anonymous_volumes: BTreeSet<Text>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceChange {
    Added,
    Replaced,
    /// Its containers stay, or it has a schedule.
    Updated,
    Scaled(u32),
    Started,
    /// A step runs again.
    Repeated,
    Removed,
}

/// An earlier state of a project.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    pub release: Option<u64>,
    /// Empty if the project did not run.
    pub jobs: Versions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailurePolicy {
    pub goes_back: bool,
    pub new_project: NewProject,
}

/// What a failure does to a project that has nothing to go back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewProject {
    KeepsTrying,
    StopsUnlessStarted,
    StopsUnlessHealthy,
}

/// What a release needs of a service, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// It worked before. It may fail while others are replaced, but has to recover.
    Unchanged,
    /// It only has to start.
    Started,
    /// It has to become healthy. But it did not work before, so its failure is no reason to go back.
    Repaired,
    Changed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleasePhase {
    RollingOut,
    /// All services have started.
    Observing,
    GoingBack,
    Succeeded,
    /// Another change came first. The release had started, and nothing had failed.
    Superseded,
    /// Another change came before that.
    Abandoned,
    RolledBack,
    /// The project was left as it is. The release succeeds if its services recover.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// Empty if the project was stopped.
    pub jobs: Versions,
    /// The services that keep their new version, because it may have upgraded their data.
    pub spared: BTreeSet<Text>,
    /// Why the restored services do not work.
    pub failure: Option<ReleaseFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseFailure {
    Service(ServiceFailure),
    /// With the id of the job, and the description of its deployment.
    Deployment(Text, Text),
    /// With the id of the job, and the cause.
    Unplaced(Text, Text),
    Cancelled,
    /// The cluster has not accepted the earlier jobs.
    Refused(Text),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceFailure {
    pub service: Text,
    pub container: Option<AllocId>,
    pub fault: Fault,
}

/// Each text continues a sentence about a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Fault {
    #[error("has failed: {0}")]
    Ended(Text),
    #[error("has ended with exit code 0 before it was healthy")]
    Exited,
    #[error("cannot start: {0}")]
    CannotStart(Text),
    #[error("ends again and again: {0}")]
    Crashes(Text),
    #[error("is unhealthy")]
    Unhealthy,
    #[error("cannot be reached through its route: {0}")]
    BrokenRoute(Text),
    #[error("has not become healthy in time")]
    Overdue,
}

impl Default for FailurePolicy {
    fn default() -> Self {
        Self { goes_back: true, new_project: NewProject::KeepsTrying }
    }
}

impl ProjectRelease {
    pub fn new(project: JobKey, number: u64, cause: ReleaseCause, now: Timestamp) -> Self {
        Self {
            project,
            number,
            origin: number,
            cause,
            author: None,
            commit: None,
            definition: Arc::default(),
            changes: BTreeMap::new(),
            jobs: Versions::new(),
            base: Base::default(),
            fallback: None,
            policy: FailurePolicy::default(),
            roles: BTreeMap::new(),
            starts: BTreeMap::new(),
            created_variables: BTreeSet::new(),
            set_values: BTreeSet::new(),
            phase: ReleasePhase::RollingOut,
            failure: None,
            rollback: None,
            submitted_at: now,
            started_at: None,
            updated_at: now,
            create_index: 0,
            modify_index: 0,
        }
    }

    /// The versions that it has registered last: its own, or those of its rollback.
    pub fn last_jobs(&self) -> &Versions {
        self.rollback.as_ref().map_or(&self.jobs, |rollback| &rollback.jobs)
    }

    /// Whether a rollback may need this version of one of the project's jobs.
    pub fn keeps(&self, job: &Job) -> bool {
        let has = |versions: &Versions| self.has_version(versions, job);
        let may_go_back = self.phase.is_open() && self.fallback.iter().chain([&self.base]).any(|base| has(&base.jobs));
        may_go_back || has(&self.jobs) || has(self.last_jobs())
    }

    /// Whether one of its lists names this version. A job that was purged and registered again counts its versions anew.
    pub fn has_version(&self, versions: &Versions, job: &Job) -> bool {
        let is_stored = self.create_index > 0;
        versions.get(&job.key.id) == Some(&job.version) && (!is_stored || job.create_index <= self.create_index)
    }
}

impl ReleasePhase {
    pub fn is_open(self) -> bool {
        matches!(self, Self::RollingOut | Self::Observing | Self::GoingBack)
    }

    /// Whether the project has worked with this release, as far as is known.
    pub fn has_worked(self) -> bool {
        matches!(self, Self::Succeeded | Self::Superseded)
    }
}

impl ReleaseFailure {
    pub fn service(&self) -> Option<&Text> {
        if let Self::Service(failure) = self { Some(&failure.service) } else { None }
    }
}

impl fmt::Display for ReleaseFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(ServiceFailure { service, fault, .. }) => write!(formatter, "service {service:?} {fault}"),
            // Users do not know the job of the global services. The cause names its nodes.
            Self::Deployment(job, cause) if job.ends_with(GLOBAL_SUFFIX) => write!(formatter, "the deployment has ended: {cause}"),
            Self::Deployment(job, cause) => write!(formatter, "the deployment has ended: {cause}; `pannier job status {job}` says more"),
            Self::Unplaced(_, cause) => write!(formatter, "no node can run the project: {cause}"),
            Self::Cancelled => formatter.write_str("the release was cancelled"),
            Self::Refused(cause) => write!(formatter, "the cluster refuses the previous version: {cause}"),
        }
    }
}
