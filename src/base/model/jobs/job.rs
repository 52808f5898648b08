//! A job as it was registered: one immutable specification per version.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::actor::Actor;
use crate::copy_on_write::CopyOnWrite;
use crate::follow_image::ImageTag;
use crate::policy::UpdateStrategy;
use crate::release::Release;
use crate::run::RunSpec;
use crate::{Affinity, ConfigValue, Constraint, JobKey, JobRef, Spread, TaskGroup, Text};
use pannier_util::clock::Timestamp;
use pannier_util::cron;

/// The most instances that the groups of a job may ask for together.
pub const MAX_INSTANCES: u64 = 50_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub key: JobKey,
    pub name: Text,
    pub parent_id: Option<Text>,
    pub region: Text,
    pub job_type: JobType,
    /// 1..=100, higher goes first.
    pub priority: u8,
    /// Globs; a node's datacenter must match one.
    pub datacenters: Vec<Text>,
    pub node_pool: Text,
    pub all_at_once: bool,
    pub constraints: Vec<Constraint>,
    pub affinities: Vec<Affinity>,
    pub spreads: Vec<Spread>,
    pub groups: CopyOnWrite<Vec<TaskGroup>>,
    pub update: Option<UpdateStrategy>,
    pub periodic: Option<Periodic>,
    pub parameterized: Option<Parameterized>,
    pub dispatched: bool,
    pub payload: Vec<u8>,
    pub meta: BTreeMap<Text, Text>,
    /// The operator stopped the job. Its allocations end. The record stays until it is purged or garbage-collected.
    pub stop: bool,
    /// Blocks that are kept as plain values (`ui`, `multiregion`, ...), by name.
    pub other: BTreeMap<Text, ConfigValue>,

    // The state sets the following fields.
    pub status: JobStatus,
    pub version: u64,
    pub stable: bool,
    pub submit_time: Timestamp,
    pub create_index: u64,
    /// Last change of this record, its status included.
    pub modify_index: u64,
    /// Index at which this specification was registered.
    pub job_modify_index: u64,
    /// Who has caused this version. `None` if it was stored below format level 6.
    #[serde(default)]
    pub submitter: Option<Arc<Actor>>,
    /// All instances of all groups run on one node.
    #[serde(default)]
    pub same_node: bool,
    /// One entry for each tag that its tasks follow. The state sets it.
    #[serde(default)]
    pub image_tags: Vec<ImageTag>,
    /// `None` if the job needs none, or if it was stored below format level 10.
    #[serde(default)]
    pub release: Option<Arc<Release>>,
    /// The steps that handle a failure also get the outputs of failed steps, and of those before skipped ones. All servers must compute
    /// the same, so the leader sets this once they can. It is no part of the specification.
    #[serde(default)]
    pub informs_handlers: bool,
    /// The stages and windows of the job's `update` block.
    #[serde(default)]
    pub staging: Option<Arc<crate::fleet::Staging>>,
    /// The state keeps the record of a job that has this. The leader sets it for each run once all servers know it. It is no part of the
    /// specification.
    #[serde(default)]
    pub run: Option<Arc<RunSpec>>,
}

impl Job {
    /// The reference that allocations keep.
    pub fn reference(&self) -> JobRef {
        JobRef { key: self.key.clone(), modify_index: self.job_modify_index, version: self.version }
    }

    /// Number of instances that all its groups together ask for.
    pub fn instances(&self) -> u64 {
        self.groups.iter().map(|group| u64::from(group.count)).sum()
    }

    pub fn group(&self, name: &str) -> Option<&TaskGroup> {
        self.groups.iter().find(|group| &*group.name == name)
    }

    /// The job that launched this one.
    pub fn parent(&self) -> Option<JobKey> {
        Some(JobKey { namespace: self.key.namespace.clone(), id: self.parent_id.clone()? })
    }

    /// Periodic and parameterized parents never run themselves.
    pub fn is_template(&self) -> bool {
        self.periodic.is_some() || (self.parameterized.is_some() && !self.dispatched)
    }

    /// Whether it runs itself, and is meant to end.
    pub fn is_run(&self) -> bool {
        self.job_type.is_batch() && !self.is_template()
    }

    /// A job that this one launches.
    pub fn child(&self, id: Text) -> Self {
        let key = JobKey { namespace: self.key.namespace.clone(), id: id.clone() };
        Self { key, name: id, parent_id: Some(self.key.id.clone()), release: None, ..self.clone() }
    }

    /// Whether a schedule launches it. A parameterized job is not launched itself, but the children that were dispatched from it are.
    pub fn is_scheduled(&self) -> bool {
        self.periodic.is_some() && (self.parameterized.is_none() || self.dispatched)
    }

    /// Whether two registrations ask for the same. Ignores the fields that the state sets, and counts that follow requests.
    pub fn same_specification(&self, other: &Self) -> bool {
        let bare = |job: &Self| Self {
            status: JobStatus::Pending,
            version: 0,
            stable: false,
            submit_time: Timestamp::default(),
            create_index: 0,
            modify_index: 0,
            job_modify_index: 0,
            submitter: None,
            image_tags: Vec::new(),
            informs_handlers: false,
            run: None,
            release: None,
            ..job.clone()
        };
        let [one, other] = [self, other].map(|job| {
            let mut job = bare(job);
            job.set_request_counts(|_, _| 0);
            job.other.remove(super::required_meta::MARK);
            job
        });
        one == other
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum JobType {
    Service,
    Batch,
    System,
    SysBatch,
}

impl JobType {
    pub fn name(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Batch => "batch",
            Self::System => "system",
            Self::SysBatch => "sysbatch",
        }
    }

    pub fn parse(name: &str) -> Option<Self> {
        [Self::Service, Self::Batch, Self::System, Self::SysBatch].into_iter().find(|kind| kind.name() == name)
    }

    /// Whether its tasks are meant to end.
    pub fn is_batch(self) -> bool {
        matches!(self, Self::Batch | Self::SysBatch)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobStatus {
    Pending,
    Running,
    Dead,
}

impl JobStatus {
    pub fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::Dead => "dead",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Periodic {
    pub enabled: bool,
    pub specs: Vec<Text>,
    pub prohibit_overlap: bool,
    pub time_zone: Text,
    /// At most this many runs at a time. Further ones wait in order.
    #[serde(default)]
    pub max_running: Option<u32>,
}

impl Periodic {
    /// The time of the next launch after `after`. `None`: there is none, because the job is disabled or its schedules have ended.
    pub fn next_launch(&self, after: Timestamp) -> Option<Timestamp> {
        // The schedules were checked at registration. If this machine no longer has the time zone, no other zone is assumed.
        self.enabled.then(|| cron::next_of_all(&self.specs, &self.time_zone, after).ok().flatten())?
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameterized {
    /// `optional`, `required` or `forbidden`.
    pub payload: Text,
    pub meta_required: Vec<Text>,
    pub meta_optional: Vec<Text>,
    /// At most this many runs at a time. Further ones wait in order.
    #[serde(default)]
    pub max_running: Option<u32>,
}
