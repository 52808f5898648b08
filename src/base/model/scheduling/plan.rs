//! A plan: what the scheduler wants to change, for one or many jobs, as one log entry.
//!
//! Plans contain *runs* ("node 17 takes indexes 40..52 of group web"). `apply` expands them into rows, because handling rows costs more
//! than choosing the nodes. Ids and times are part of the plan, so `apply` stays deterministic.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::allocation::RescheduleEvent;
use crate::copy_on_write::CopyOnWrite;
use crate::download::Download;
use crate::quota::QuotaExhausted;
use crate::{
    AllocClientStatus, AllocDesiredStatus, AllocId, AssignedDevice, AssignedPort, Deployment, DeploymentId, DeploymentStatus, EvalId,
    Evaluation, JobRef, NodeId, ResourceRequest, Text,
};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    pub created_at: Timestamp,
    /// New allocations' ids are `AllocId::derive(id_seed, ordinal)`, counted from `first_ordinal` over all placements in order.
    pub id_seed: u128,
    /// Plans that were decided together share their seed and number their allocations consecutively.
    pub first_ordinal: u64,
    pub placements: Vec<Placement>,
    pub stops: Vec<Stop>,
    pub in_place: Vec<InPlaceUpdate>,
    pub new_deployments: Vec<Deployment>,
    pub deployment_updates: Vec<DeploymentUpdate>,
    /// Evaluations that this plan finishes, blocks or creates (an upsert each).
    pub evaluations: Vec<Evaluation>,
    #[serde(default)]
    pub downloads: Vec<Download>,
}

impl Plan {
    pub fn is_empty(&self) -> bool {
        self.placements.is_empty()
            && self.stops.is_empty()
            && self.in_place.is_empty()
            && self.new_deployments.is_empty()
            && self.deployment_updates.is_empty()
            && self.evaluations.is_empty()
            && self.downloads.is_empty()
    }
}

impl Plan {
    /// Number of instances that it places.
    pub fn instances(&self) -> u64 {
        self.placements.iter().flat_map(|placement| &placement.runs).map(|run| u64::from(run.count)).sum()
    }

    /// Appends the plan that was decided directly after this one.
    pub fn append(&mut self, mut next: Self) {
        debug_assert_eq!(self.first_ordinal + self.instances(), next.first_ordinal, "ids count on");
        self.placements.append(&mut next.placements);
        self.stops.append(&mut next.stops);
        self.in_place.append(&mut next.in_place);
        self.new_deployments.append(&mut next.new_deployments);
        self.deployment_updates.append(&mut next.deployment_updates);
        self.evaluations.append(&mut next.evaluations);
        self.downloads.append(&mut next.downloads);
    }
}

/// New instances of one group of one job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    pub eval_id: EvalId,
    pub job: JobRef,
    /// `job_modify_index` of the newest specification, for which this placement was decided. `job` is older if it still runs beside
    /// canaries.
    pub newest: u64,
    pub group: Text,
    /// The request of one instance.
    pub requested: ResourceRequest,
    pub deployment: Option<DeploymentId>,
    pub canary: bool,
    pub metrics: Arc<PlacementMetrics>,
    pub runs: Vec<Run>,
    /// See [`Common::digests`](crate::allocation::Common::digests).
    #[serde(default)]
    pub digests: Vec<(Text, Text)>,
    /// See [`Common::proven_checks`](crate::allocation::Common::proven_checks).
    #[serde(default)]
    pub proven_checks: Vec<Text>,
}

/// A job can only preempt allocations of jobs whose priority is lower by at least this much.
pub const MIN_PRIORITY_GAP: u8 = 10;

/// `count` instances with consecutive indexes on one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    pub node: NodeId,
    pub first_index: u32,
    pub count: u32,
    /// `count` x ports-per-instance, instance by instance.
    pub ports: Vec<AssignedPort>,
    /// `count` x cores-per-instance, instance by instance.
    pub cores: Vec<u16>,
    /// `count` x devices-per-instance, instance by instance.
    pub devices: Vec<AssignedDevice>,
    /// The instance this one replaces; only in runs of one.
    pub previous: Option<AllocId>,
    pub reschedules: Vec<RescheduleEvent>,
    /// Allocations on the node that are evicted for this one; only in runs of one.
    pub preempts: Vec<AllocId>,
}

/// An allocation to stop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Stop {
    pub alloc: AllocId,
    pub desired: AllocDesiredStatus,
    pub description: Text,
    /// Set if the scheduler knows a status that the node can no longer report (`Lost`, `Unknown`).
    pub client_status: Option<AllocClientStatus>,
    pub follow_up_eval: Option<EvalId>,
    pub preempted_by: Option<AllocId>,
}

/// An allocation that continues under a newer specification, or that is only marked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InPlaceUpdate {
    pub alloc: AllocId,
    pub job: JobRef,
    pub deployment: Option<DeploymentId>,
    pub follow_up_eval: Option<EvalId>,
    pub client_status: Option<AllocClientStatus>,
}

/// The next state of a deployment that has not ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeploymentUpdate {
    pub id: DeploymentId,
    pub status: DeploymentStatus,
    pub description: Text,
    /// Groups whose canaries become ordinary instances.
    pub promote: Vec<Text>,
    /// `job_modify_index` of the specification that is registered again, unless the job has changed meanwhile.
    pub revert_to: Option<u64>,
    /// A success does not make the version stable, because nobody has judged its instances.
    #[serde(default)]
    pub is_unproven: bool,
    /// The new progress of a release in stages. Such an update resumes no paused deployment.
    #[serde(default)]
    pub progress: Option<crate::fleet::Progress>,
}

/// How a placement was chosen, or why it could not be: Nomad's `AllocMetric`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlacementMetrics {
    pub nodes_evaluated: u32,
    pub nodes_filtered: u32,
    pub nodes_in_pool: u32,
    pub nodes_available: CopyOnWrite<BTreeMap<Text, u32>>,
    /// Filtered nodes by node class.
    pub class_filtered: BTreeMap<Text, u32>,
    /// Filtered nodes by the constraint that excluded them (`${attr.kernel.name} = linux`, `missing drivers`, ...).
    pub constraint_filtered: BTreeMap<Text, u32>,
    pub nodes_exhausted: u32,
    pub class_exhausted: BTreeMap<Text, u32>,
    /// Exhausted nodes by dimension (`memory`, `cpu`, `network: ...`).
    pub dimension_exhausted: BTreeMap<Text, u32>,
    /// The largest free amount per exhausted dimension, and what was asked ("memory: largest free 3,120 MiB, asked 4,096 MiB").
    pub largest_free: BTreeMap<Text, Text>,
    /// The best nodes with their scores, best first (at most five).
    pub scores: Vec<NodeScore>,
    pub allocation_time_ns: u64,
    /// What nodes lack, by class, most widespread first.
    pub missing: Vec<Missing>,
    /// Suggested changes, as texts for users. Each one alone would allow the placement.
    pub changes: Vec<Text>,
    /// Further instances that failed for the same reason.
    pub coalesced_failures: u32,
    #[serde(default)]
    pub quota: Option<Arc<QuotaExhausted>>,
    #[serde(default)]
    pub left_volumes: Vec<LeftVolume>,
}

/// An instance wrote to a host volume, and is now placed on another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftVolume {
    pub instance: u32,
    pub volume: Text,
    /// The name of the node that has the data.
    pub node: Text,
}

impl std::fmt::Display for LeftVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { volume, node, .. } = self;
        write!(f, "what the instance wrote to host volume {volume:?} stays on {node}; the volume on its new node does not have that data")
    }
}

impl PlacementMetrics {
    /// Whether no instance failed for another reason than its quota.
    pub fn lacks_only_quota(&self) -> bool {
        self.quota.as_ref().is_some_and(|quota| quota.instances > self.coalesced_failures)
    }
}

/// The reason why some nodes of a class (the operator's `node_class`) cannot take an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    pub class: Text,
    pub nodes: u32,
    /// `driver.raw_exec`, a constraint, `memory: largest free 3,120 MiB, asked 4,096 MiB`, ...
    pub what: Text,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeScore {
    pub node: NodeId,
    /// Terms by Nomad's names: `binpack`, `job-anti-affinity`, ...
    pub terms: Vec<(Text, f64)>,
    pub total: f64,
}
