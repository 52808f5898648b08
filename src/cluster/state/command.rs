//! The commands that change the state. They are written to the log, so types here may only gain fields and variants, as [`pannier_codec`]
//! describes. Ids and times are part of the command, because `apply` must not create them.
//!
//! Servers of two releases apply the same log and must get the same state. So `apply` may set a field that an older server does not know
//! only from command fields that the older server does not know either.

mod collected;
mod reply;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::jobs::projects::ProjectChange;
use crate::objects::AnyWrite;
use crate::requests::records::RequestRecord;
use crate::runs::{DeletedRuns, NewCopies, NewRuns};
use crate::tables::Submission;
use pannier_codec::{CodecError, Persisted};
use pannier_model::actor::Actor;
use pannier_model::allocation::DesiredTransition;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::download::{DownloadKey, DownloadStatus};
use pannier_model::follow_image::ImageTag;
use pannier_model::namespace::Namespace;
use pannier_model::node::{DrainRecord, DrainStrategy, NodeEventKind};
use pannier_model::node_pool::NodePool;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::scaling::ScalingEvent;
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::security::{Digest, SecurityChange};
use pannier_model::signing_key::{KeyId, SigningKey};
use pannier_model::variable::{RootKeyChange, SealedItems, VariableChange, VariableKey};
use pannier_model::version_tag::VersionTag;
use pannier_model::{
    AllocId, AllocationUpdate, DeploymentId, Eligibility, Evaluation, Job, JobKey, JobRef, Node, NodeId, NodeStatus, Plan, Text,
};
use pannier_util::clock::Timestamp;

pub use self::collected::Collected;
pub use self::reply::{IndexFound, Rejection, Reply};

/// One log entry's payload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// Random per client request. A retry has the same id and is applied once. 0: not deduplicated.
    pub id: u128,
    pub command: Command,
}

impl Persisted for Request {
    const KIND: u8 = 1;
    const VERSION: u16 = 1;
}

/// A crate that called the generic functions of the codec would compile them for all types of the model again.
impl Request {
    /// See [`pannier_codec::encode_for`].
    pub fn encode_for(&self, level: u32) -> Result<Vec<u8>, CodecError> {
        pannier_codec::encode_for(self, level)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        pannier_codec::decode(bytes)
    }
}

/// The order of variants is their tag on disk: append only (pinned by a test).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Changes nothing but the index.
    Noop,
    RegisterJob {
        job: Arc<Job>,
        submission: Option<Arc<Submission>>,
        /// Register only if the job's `job_modify_index` is this (0: only if there is no such job).
        enforce_index: Option<u64>,
        evaluation: Option<Box<Evaluation>>,
        at: Timestamp,
    },
    DeregisterJob {
        key: JobKey,
        /// Remove the job at once instead of keeping it stopped.
        purge: bool,
        evaluation: Option<Box<Evaluation>>,
        no_shutdown_delay: bool,
        at: Timestamp,
        #[serde(default)]
        submitter: Option<Arc<Actor>>,
    },
    /// A node's registration; an unchanged one only refreshes its status.
    RegisterNode {
        node: Box<Node>,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
    },
    SetNodeStatus {
        node: NodeId,
        status: NodeStatus,
        description: Text,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
        /// Added to the node's events if the command changes the node.
        #[serde(default)]
        event: Option<NodeEventKind>,
    },
    SetNodeEligibility {
        node: NodeId,
        eligibility: Eligibility,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
        /// Added to the node's events if the command changes the node.
        #[serde(default)]
        event: Option<NodeEventKind>,
    },
    SetNodeDrain {
        node: NodeId,
        drain: Option<DrainStrategy>,
        eligibility: Eligibility,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
        /// Added to the node's events if the command changes the node.
        #[serde(default)]
        event: Option<NodeEventKind>,
        /// Becomes the node's `last_drain` if the command changes the drain.
        #[serde(default)]
        record: Option<Box<DrainRecord>>,
    },
    /// Removes a node; its allocations are marked lost.
    PurgeNode {
        node: NodeId,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
    },
    UpsertEvaluations {
        evaluations: Vec<Evaluation>,
    },
    ApplyPlan {
        plan: Box<Plan>,
    },
    /// Nodes' reports, batched.
    UpdateAllocations {
        updates: Vec<AllocationUpdate>,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
    },
    SetDesiredTransitions {
        transitions: Vec<(AllocId, DesiredTransition)>,
        evaluations: Vec<Evaluation>,
        at: Timestamp,
    },
    SetSchedulerConfig {
        config: SchedulerConfig,
        check_index: Option<u64>,
    },
    SetJobStability {
        key: JobKey,
        version: u64,
        stable: bool,
    },
    CollectGarbage {
        collected: Collected,
    },
    /// An operator pauses, resumes, promotes or fails a deployment.
    UpdateDeployment {
        update: DeploymentUpdate,
        evaluation: Option<Box<Evaluation>>,
        at: Timestamp,
    },
    /// An operator sets the health of instances of a deployment.
    SetAllocationHealth {
        deployment: DeploymentId,
        healthy: Vec<AllocId>,
        unhealthy: Vec<AllocId>,
        evaluation: Option<Box<Evaluation>>,
        at: Timestamp,
    },
    /// A launch time of a periodic job has come.
    LaunchPeriodic {
        parent: JobKey,
        scheduled: Timestamp,
        /// `None`: the launch is skipped because an earlier one still runs.
        child: Option<Box<Child>>,
        at: Timestamp,
        /// The recorded time of the last launch, if the clock was set back since. `scheduled` is then before it.
        #[serde(default)]
        rewinds: Option<Timestamp>,
    },
    /// Starts a child that a user asked for: a dispatch, or a forced launch.
    StartChild {
        parent: JobKey,
        /// A second start with the same token changes nothing as long as the first child is known.
        idempotency_token: Option<Text>,
        child: Box<Child>,
        at: Timestamp,
    },
    ChangeSecurity {
        change: SecurityChange,
    },
    /// Changes the count of a group by registering `job`, and records the event. Without `job` it only records the event.
    ScaleJob {
        key: JobKey,
        group: Text,
        event: Box<ScalingEvent>,
        job: Option<Arc<Job>>,
        submission: Option<Arc<Submission>>,
        enforce_index: Option<u64>,
        evaluation: Option<Box<Evaluation>>,
        at: Timestamp,
    },
    /// Adds a key for signing identities. From now on this key signs.
    AddSigningKey {
        key: Box<SigningKey>,
    },
    SetAutopilotConfig {
        config: AutopilotConfig,
        check_index: Option<u64>,
    },
    /// A part of a snapshot that is to be restored. The parts come in order. The first part of a
    /// restore discards those of an earlier one.
    StageRestore {
        restore: u128,
        part: u32,
        bytes: Arc<Vec<u8>>,
    },
    /// Replaces the state with the staged parts, which must have this digest.
    Restore {
        restore: u128,
        digest: Digest,
    },
    /// Creates or replaces a node pool.
    UpsertNodePool {
        pool: Box<NodePool>,
    },
    DeleteNodePool {
        name: Text,
    },
    ChangeVariable {
        key: VariableKey,
        change: Box<VariableChange>,
        at: Timestamp,
    },
    ChangeRootKeys {
        change: Box<RootKeyChange>,
    },
    /// Tokens that this key signed become invalid. The newest key is not removed.
    RemoveSigningKey {
        id: KeyId,
    },
    /// Creates a namespace, or changes its description.
    UpsertNamespace {
        namespace: Box<Namespace>,
    },
    DeleteNamespace {
        name: Text,
    },
    /// Gives a name to a version of a job. The version is then kept.
    TagJobVersion {
        key: JobKey,
        version: u64,
        tag: VersionTag,
    },
    UntagJobVersion {
        key: JobKey,
        name: Text,
    },
    /// Sets and clears [`Node::is_suspect`]. Nodes that are not ready are skipped.
    SetSuspectNodes {
        suspect: Vec<NodeId>,
        recovered: Vec<NodeId>,
    },
    /// Registers the job's specification as a new version, although it is unchanged. The version gets a deployment of its own, and
    /// failed instances are rescheduled.
    RedeployJob {
        key: JobKey,
        enforce_index: u64,
        evaluation: Option<Box<Evaluation>>,
        at: Timestamp,
        #[serde(default)]
        submitter: Option<Arc<Actor>>,
    },
    /// Puts and deletes stored objects, in order. If one write is rejected, none is applied.
    WriteObjects {
        writes: Vec<AnyWrite>,
    },
    /// Gives a group that scales on requests or by a policy the count of `event`, in the job's newest version.
    SetCount {
        key: JobKey,
        group: Text,
        /// The `job_modify_index` of the version that the decision was made for.
        enforce_index: u64,
        event: Box<ScalingEvent>,
        evaluation: Box<Evaluation>,
    },
    /// Sets the percentage of requests for the canaries of a deployment, until they are promoted or it ends.
    SetCanaryWeight {
        deployment: DeploymentId,
        weight: u8,
        at: Timestamp,
    },
    /// Repeats the steps of a batch job that have failed or were skipped.
    RetryJob {
        key: JobKey,
        evaluation: Box<Evaluation>,
        /// Also repeats the steps that have run because of the failures.
        #[serde(default)]
        repeats_handlers: bool,
    },
    /// Replaces what is known about a tag that the job follows. It makes no version.
    SetImageTag {
        key: JobKey,
        tag: Box<ImageTag>,
    },
    /// Stores the result that a node has reported for a download.
    FinishDownload {
        key: DownloadKey,
        status: DownloadStatus,
        evaluation: Option<Box<Evaluation>>,
        at: Timestamp,
    },
    /// Replaces the `former` items of a release's variable by the same items under another key.
    ReencryptRelease {
        version: JobRef,
        group: Text,
        items: Box<SealedItems>,
        former: Box<SealedItems>,
    },
    /// `None` ends a hold.
    SetNodeHold {
        node: NodeId,
        hold: Option<Box<pannier_model::fleet::Hold>>,
        evaluations: Vec<Evaluation>,
    },
    /// Adds or replaces the record of a request.
    RecordRequest {
        record: Arc<RequestRecord>,
    },
    /// Removes the record of a request that has failed without an effect.
    ForgetRequest {
        key: u128,
    },
    ChangeProject {
        change: Box<ProjectChange>,
    },
    StartRuns {
        runs: Box<NewRuns>,
    },
    /// Stops the runs of a batch that have not ended. The key is its namespace and id.
    CancelBatch {
        key: (Text, Text),
        submitter: Option<Arc<Actor>>,
        at: Timestamp,
    },
    ForgetBatches {
        keys: Vec<(Text, Text)>,
    },
    /// Applies `writes`, and removes the unarchived records up to the sequence number `through`.
    ArchiveRuns {
        writes: Vec<AnyWrite>,
        through: u64,
        /// The sequence numbers of the records that stay, in order.
        #[serde(default)]
        kept: Vec<u64>,
    },
    /// A plan that was decided on a forecast of the state. It is rejected unless its entry gets `index`.
    ApplyPlanAt {
        index: u64,
        plan: Box<Plan>,
    },
    KeepResults {
        copies: Box<NewCopies>,
    },
    /// Removes the jobs and records of ended runs. `writes` take them out of the segments and the packs.
    DeleteRuns {
        runs: DeletedRuns,
        writes: Vec<AnyWrite>,
    },
    /// Cancels the waiting runs of a batch whose runs cannot start, unless it has got runs after `seen_index`.
    HaltBatch {
        key: (Text, Text),
        seen_index: u64,
        at: Timestamp,
    },
}

impl Command {
    /// Whether the command may be written without the fields that an older server does not know. This is so if pannier proposes it by
    /// itself, or if these fields only add an event to a node. While some servers run an older release, such a command is proposed as an
    /// older leader would do it. A command of a user that needs such a field is refused instead.
    pub fn can_lose_new_fields(&self) -> bool {
        match self {
            Self::RegisterNode { .. }
            | Self::SetNodeStatus { .. }
            | Self::SetNodeEligibility { .. }
            | Self::UpsertEvaluations { .. }
            | Self::ApplyPlan { .. }
            | Self::ApplyPlanAt { .. }
            | Self::CollectGarbage { .. }
            | Self::UpdateAllocations { .. } => true,
            Self::SetNodeDrain { drain, .. } => drain.as_ref().is_none_or(|drain| drain.meta.is_empty()),
            _ => false,
        }
    }
}

/// A job that its parent launches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Child {
    pub job: Arc<Job>,
    pub evaluation: Evaluation,
}
