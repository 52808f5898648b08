//! A project as the cluster has it. It is the only input from the cluster to all decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Container;
use pannier_model::fleet::StageState;
use pannier_model::project_release::{ProjectRelease, Versions};
use pannier_model::variable::Items;
use pannier_model::{DeploymentStatus, Job, JobKey, TaskGroup, Text};
use pannier_util::clock::Timestamp;

/// It has no `Debug`, because the variables are secret.
#[derive(Clone)]
pub struct Deployed {
    pub key: JobKey,
    /// Stopped ones included.
    pub jobs: Vec<DeployedJob>,
    /// The oldest comes first.
    pub releases: Vec<Arc<ProjectRelease>>,
    /// Those of [`crate::Submission::variable_paths`] that exist, by path. Only plans need them.
    pub variables: BTreeMap<Text, StoredVariable>,
}

#[derive(Clone)]
pub struct StoredVariable {
    pub items: Items,
    pub modify_index: u64,
}

#[derive(Clone, Debug)]
pub struct DeployedJob {
    /// The newest version.
    pub job: Arc<Job>,
    /// All stored versions, beginning with the newest.
    pub versions: Vec<Arc<Job>>,
    /// Ended ones included.
    pub containers: Vec<Container>,
    /// Whether the scheduler has seen the newest version.
    pub is_evaluated: bool,
    /// Whether the scheduler has yet to act on another change, such as the end of a hold.
    pub awaits_scheduler: bool,
    /// The deployments, by version.
    pub rollouts: BTreeMap<u64, Rollout>,
    pub succeeded_steps: BTreeSet<Text>,
    /// The steps that have failed or were skipped.
    pub failed_steps: BTreeSet<Text>,
    /// The steps that had finished before a volume on which they work was restored.
    pub undone_steps: BTreeSet<Text>,
    /// By service.
    pub unplaced: BTreeMap<Text, Unplaced>,
    /// Names the nodes that have gone back from the newest version.
    pub reverted_nodes: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Rollout {
    /// The beginning of its ID, for messages.
    pub short_id: Text,
    pub status: DeploymentStatus,
    pub description: Text,
    pub modified_at: Timestamp,
    /// `None` if it has no stages.
    pub stage: Option<StageState>,
    /// The services whose images are being downloaded.
    pub downloading: BTreeSet<Text>,
    /// Those of them whose node reports a lack of room, with that report.
    pub without_room: BTreeMap<Text, String>,
    /// The services with unhealthy containers, or with too few.
    pub incomplete: BTreeSet<Text>,
}

#[derive(Clone, Debug)]
pub struct Unplaced {
    pub cause: Text,
    pub since: Timestamp,
    /// The node with the project's containers or data is away, a standby is taking over, or batch runs have the room.
    pub is_temporary: bool,
}

impl Deployed {
    pub fn job(&self, id: &str) -> Option<&DeployedJob> {
        self.jobs.iter().find(|deployed| *deployed.job.key.id == *id)
    }

    /// The jobs that are not stopped.
    pub fn running(&self) -> impl Iterator<Item = &DeployedJob> {
        self.jobs.iter().filter(|deployed| !deployed.job.stop)
    }

    pub fn running_job(&self, id: &str) -> Option<&Job> {
        self.job(id).map(|deployed| &*deployed.job).filter(|job| !job.stop)
    }

    pub fn versions(&self) -> Versions {
        self.running().map(|deployed| (deployed.job.key.id.clone(), deployed.job.version)).collect()
    }

    pub fn services(&self) -> impl Iterator<Item = &TaskGroup> {
        self.running().flat_map(|deployed| &deployed.job.groups)
    }

    pub fn service(&self, name: &str) -> Option<&TaskGroup> {
        self.services().find(|group| *group.name == *name)
    }

    pub fn is_step(&self, name: &str) -> bool {
        self.service(name).is_some_and(|group| group.run_once)
    }

    /// The wanted containers of a service, of any version.
    pub fn containers(&self, service: &str) -> impl Iterator<Item = &Container> {
        let all = self.running().flat_map(|deployed| &deployed.containers);
        all.filter(move |container| container.is_wanted && *container.service == *service)
    }

    /// Whether a container of the service is stopped, or has failed for good.
    pub fn is_down(&self, service: &str) -> bool {
        self.containers(service).any(|container| container.is_stopped() || container.has_failed())
    }

    /// `services`, with those that they depend on.
    pub fn with_dependencies(&self, services: impl IntoIterator<Item = Text>) -> BTreeSet<Text> {
        with_dependencies(services, |name| self.service(name))
    }
}

impl DeployedJob {
    pub fn version(&self, number: u64) -> Option<&Arc<Job>> {
        self.versions.iter().find(|job| job.version == number)
    }

    /// The deployment of the newest version.
    pub fn rollout(&self) -> Option<&Rollout> {
        self.rollouts.get(&self.job.version)
    }

    pub fn is_rolling_out(&self) -> bool {
        !self.is_evaluated || self.rollout().is_some_and(|rollout| rollout.status.is_active())
    }

    /// Whether the job still runs what this version ran. Other counts, a repetition and a paused schedule make no difference.
    pub fn continues(&self, number: u64) -> bool {
        let is_same = |version: &Arc<Job>| {
            let mut earlier = Job::clone(version);
            crate::edit::keep_pause(&mut earlier, &self.job);
            earlier.differs_only_in_counts(&self.job) && !earlier.groups.iter().any(|group| earlier.has_other_digests(&self.job, group))
        };
        !self.job.stop && (self.job.version == number || self.version(number).is_some_and(is_same))
    }
}

pub(crate) fn with_dependencies<'a>(
    services: impl IntoIterator<Item = Text>,
    find: impl Fn(&str) -> Option<&'a TaskGroup>,
) -> BTreeSet<Text> {
    let mut all = BTreeSet::new();
    let mut open: Vec<Text> = services.into_iter().collect();
    while let Some(name) = open.pop() {
        let dependencies = find(&name).into_iter().flat_map(|group| &group.depends_on);
        if all.insert(name) {
            open.extend(dependencies.map(|dependency| dependency.group.clone()));
        }
    }
    all
}
