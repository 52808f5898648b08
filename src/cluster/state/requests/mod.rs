//! Requests to a server and their responses: one set of types from the HTTP API's routes to the server's functions.
//!
//! A write that needs no decision of the server is a plain [`Command`]. Every other write has a type in this file.

pub mod alerts;
pub mod backups;
pub mod batches;
pub mod maintenance;
pub mod records;
pub mod request_id;
pub mod restarts;
pub mod sites;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::requests::alerts::{PutAlertChannel, SavedAlertChannel, TestAlertChannel};
use crate::requests::backups::{BackupsChanged, ChangeBackups};
use crate::requests::batches::{
    BatchDispatched, BatchRetried, BatchStarted, CancelBatch, DeleteBatch, DeleteResultCopies, DeleteRun, DispatchBatch, RefusedRun,
    RetryBatch, StartBatch,
};
use crate::requests::maintenance::{CheckMaintenance, DrainWithVolumes, MaintenanceReport, MaintenanceStart, StartMaintenance};
use crate::requests::restarts::RestartJob;
use crate::requests::sites::{ChangeSite, SiteChanged};
use crate::{Command, Rejection, Submission};
use pannier_model::actor::Actor;
use pannier_model::ingress_address::FloatingAddress;
pub use pannier_model::job_report::{DeploymentChange, Registered};
pub use pannier_model::maintenance::Drain;
use pannier_model::rebalance::Rebalance;
use pannier_model::restart::Restart;
use pannier_model::run::InputFile;
use pannier_model::run::RunParameters;
use pannier_model::run_text::Literal;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{VariableKey, VariableRequest};
use pannier_model::volume_move::VolumeMove;
use pannier_model::{AllocId, ConfigValue, DeploymentId, Eligibility, EvalId, Job, JobKey, NodeId, Text, TokenId, VolumeId};

/// A write that can be submitted to a server.
pub trait Request: Send {
    type Response: Send;

    fn into_operation(self, responder: Responder<'_, Self::Response>) -> Operation<'_>;
}

/// Takes the response to one request. With it, one function executes requests of all types, and the compiler checks each response.
pub struct Responder<'a, T>(&'a mut Option<T>);

impl<'a, T> Responder<'a, T> {
    pub fn new(response: &'a mut Option<T>) -> Self {
        Self(response)
    }

    pub fn send(self, response: T) {
        *self.0 = Some(response);
    }
}

/// Each line is `Request -> Response`. A response of type `u64` is the index of the change.
macro_rules! operations {
    ($($request:ident -> $response:ty,)*) => {
        /// A request of any type, with the receiver of its response.
        pub enum Operation<'a> {
            $($request(Box<$request>, Responder<'a, $response>),)*
        }

        $(impl Request for $request {
            type Response = $response;

            fn into_operation(self, responder: Responder<'_, $response>) -> Operation<'_> {
                Operation::$request(Box::new(self), responder)
            }
        })*
    };
}

operations! {
    Command -> u64,
    RegisterJob -> Registered,
    DeregisterJob -> Registered,
    EvaluateJob -> Registered,
    RetryJob -> Registered,
    ScaleJob -> Registered,
    RevertJob -> Registered,
    DispatchJob -> Dispatched,
    DispatchBatch -> BatchDispatched,
    StartBatch -> Result<BatchStarted, RefusedRun>,
    CancelBatch -> u64,
    RetryBatch -> BatchRetried,
    DeleteRun -> u64,
    DeleteBatch -> u64,
    DeleteResultCopies -> u64,
    ForcePeriodicJob -> Registered,
    StopAllocation -> Registered,
    DeleteEvaluations -> u64,
    FailDeployment -> DeploymentChange,
    PauseDeployment -> DeploymentChange,
    SkipWindows -> DeploymentChange,
    PromoteDeployment -> DeploymentChange,
    SetAllocationHealth -> DeploymentChange,
    EvaluateNode -> NodeChange,
    SetNodeEligibility -> NodeChange,
    HoldNode -> NodeChange,
    DrainNode -> NodeChange,
    DrainWithVolumes -> NodeChange,
    PurgeNode -> NodeChange,
    CheckMaintenance -> MaintenanceReport,
    StartMaintenance -> MaintenanceStart,
    MoveVolume -> VolumeMove,
    FailOverVolume -> u64,
    CancelSwitch -> u64,
    ChangeRebalance -> Rebalance,
    RestartJob -> Restart,
    ChangeVariable -> u64,
    PutAlertChannel -> SavedAlertChannel,
    TestAlertChannel -> Option<String>,
    ChangeLogSettings -> u64,
    ChangeAddresses -> u64,
    RotateRootKey -> KeyId,
    RemoveRootKey -> u64,
    AddRsaKey -> (),
    CollectGarbage -> (),
    ChangeBackups -> BackupsChanged,
    ChangeSite -> SiteChanged,
}

/// Why a request failed. Nothing was changed, unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// The state rejected the command.
    #[error("{0}")]
    Rejected(#[from] Rejection),
    /// There is no leader: no writes, and no reads with the default consistency.
    #[error("No cluster leader")]
    NoLeader,
    /// The request is well-formed but asks for something impossible; one text for each problem.
    #[error("{}", .0.join("\n"))]
    Invalid(Vec<String>),
    /// The request names something that does not exist, such as `deployment not found`.
    #[error("{0}")]
    NotFound(Cow<'static, str>),
    /// The operator disabled it (`RejectJobRegistration`).
    #[error("{0}")]
    Forbidden(Cow<'static, str>),
    /// The outcome is unknown: the entry may still be committed.
    #[error("the cluster did not answer in time")]
    Timeout,
    #[error("{0}")]
    Internal(String),
    /// The same request can succeed when the work that the text names has ended.
    #[error("{0}")]
    Busy(String),
    /// The request needs a feature that not all servers have yet.
    #[error("{0}")]
    NotSupported(Cow<'static, str>),
}

/// It has no `Debug`, because a sink has secrets.
#[derive(Clone)]
pub enum ChangeLogSettings {
    Copies(bool),
    /// `target` is encrypted before it is stored. `replace`: a sink with this name may exist, and its position is kept.
    PutSink {
        name: Text,
        address: Text,
        target: String,
        ca: Text,
        namespace: Text,
        replace: bool,
    },
    RemoveSink(Text),
}

/// It has no `Debug`, because a zone has secrets.
#[derive(Clone)]
pub enum ChangeAddresses {
    AddFloating(FloatingAddress),
    /// `provider` is in JSON. Its credentials are tested, and encrypted before they are stored.
    PutZone {
        name: Text,
        provider: String,
        ttl: u32,
        publishes_private: bool,
        exceptions: Vec<Text>,
        replace: bool,
    },
    /// Lets the cluster use the addresses and zones of the state that it has restored from another one.
    Resume,
}

/// A job to register. It is parsed and valid.
#[derive(Clone, Debug)]
pub struct RegisterJob {
    pub job: Job,
    pub submission: Option<Submission>,
    /// Only if the job's `job_modify_index` is this; 0: only if there is no such job.
    pub enforce_index: Option<u64>,
    pub eval_priority: Option<u8>,
    /// Keep the counts of existing groups.
    pub preserve_counts: bool,
    /// Keep the resources of existing tasks.
    pub preserve_resources: bool,
}

/// A new count for a group.
#[derive(Clone, Debug)]
pub struct ScaleJob {
    pub key: JobKey,
    pub group: Text,
    /// `None`: the count stays, and only the message is kept.
    pub count: Option<u32>,
    pub message: Text,
    /// The message describes an error.
    pub error: bool,
    /// Kept with the event, for autoscalers.
    pub meta: ConfigValue,
    /// Only if the job's `job_modify_index` is this.
    pub enforce_index: Option<u64>,
    pub submitter: Option<Arc<Actor>>,
}

/// Starts a child of a parameterized job.
#[derive(Clone, Debug)]
pub struct DispatchJob {
    pub key: JobKey,
    pub input: DispatchInput,
}

/// The input of one run of a parameterized job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DispatchInput {
    pub payload: Vec<u8>,
    pub meta: BTreeMap<Text, Text>,
    /// By file name.
    pub inputs: BTreeMap<Text, InputFile>,
    /// The names in `inputs` that are tar archives. The node unpacks each into a directory of that name.
    pub input_directories: BTreeSet<Text>,
    pub stdin: Vec<u8>,
    pub literal: Literal,
    /// Comes before the time in the child's id.
    pub id_prefix: String,
    pub priority: Option<u8>,
    /// A second dispatch with this token returns the child of the first.
    pub idempotency_token: Option<Text>,
    pub submitter: Option<Arc<Actor>>,
}

impl DispatchInput {
    pub fn parameters(&self, id: Text) -> RunParameters {
        let Self { payload, meta, priority, inputs, literal, stdin, input_directories, .. } = self.clone();
        RunParameters { id, payload, meta, priority, inputs, literal, stdin, input_directories, ..RunParameters::default() }
    }
}

/// Stops a job.
#[derive(Clone, Debug)]
pub struct DeregisterJob {
    pub key: JobKey,
    /// Remove the job at once instead of keeping it stopped.
    pub purge: bool,
    pub no_shutdown_delay: bool,
    pub eval_priority: Option<u8>,
    pub submitter: Option<Arc<Actor>>,
}

/// Evaluates an unchanged job again.
#[derive(Clone, Debug)]
pub struct EvaluateJob {
    pub key: JobKey,
    /// Replace failed instances without the delay of their policy.
    pub force_reschedule: bool,
}

/// Repeats what has failed or was skipped.
#[derive(Clone, Debug)]
pub struct RetryJob {
    pub key: JobKey,
    /// Stop the steps that still handle the failure, instead of refusing.
    pub force: bool,
    pub submitter: Option<Arc<Actor>>,
}

/// Registers the specification of an earlier version again.
#[derive(Clone, Debug)]
pub struct RevertJob {
    pub key: JobKey,
    pub version: u64,
    /// Only if this is the current version.
    pub enforce_prior: Option<u64>,
    pub submitter: Option<Arc<Actor>>,
    /// Whether `run_once` groups run again.
    pub repeats_steps: bool,
}

/// Starts a child of a periodic job now.
#[derive(Clone, Debug)]
pub struct ForcePeriodicJob {
    pub key: JobKey,
    pub submitter: Option<Arc<Actor>>,
}

/// Stops an allocation. The scheduler replaces it.
#[derive(Clone, Debug)]
pub struct StopAllocation {
    pub id: AllocId,
    pub no_shutdown_delay: bool,
    /// Replace it in the same way as after a failure.
    pub reschedule: bool,
}

/// Deletes evaluations. The scheduler must be paused.
#[derive(Clone, Debug)]
pub struct DeleteEvaluations {
    pub ids: Vec<EvalId>,
}

/// Fails a deployment. The job returns to its stable version if its `update` block has `auto_revert`.
#[derive(Clone, Debug)]
pub struct FailDeployment {
    pub id: DeploymentId,
}

/// Pauses or resumes a deployment.
#[derive(Clone, Debug)]
pub struct PauseDeployment {
    pub id: DeploymentId,
    pub pause: bool,
}

/// Lets a release pass over its windows.
#[derive(Clone, Debug)]
pub struct SkipWindows {
    pub id: DeploymentId,
    /// `None`: at all sites.
    pub site: Option<Text>,
}

/// Promotes the canaries of a deployment, or starts its next stage.
#[derive(Clone, Debug)]
pub struct PromoteDeployment {
    pub id: DeploymentId,
    /// `None`: all groups.
    pub groups: Option<Vec<String>>,
}

/// Marks allocations of a deployment as healthy or unhealthy for an operator.
#[derive(Clone, Debug)]
pub struct SetAllocationHealth {
    pub id: DeploymentId,
    pub healthy: Vec<AllocId>,
    pub unhealthy: Vec<AllocId>,
}

/// Evaluates the jobs that run on a node, and all system jobs.
#[derive(Clone, Debug)]
pub struct EvaluateNode {
    pub id: NodeId,
}

/// Allows or forbids new allocations on a node.
#[derive(Clone, Debug)]
pub struct SetNodeEligibility {
    pub id: NodeId,
    pub eligibility: Eligibility,
}

/// Sets or ends the hold of a node.
#[derive(Clone, Debug)]
pub struct HoldNode {
    pub id: NodeId,
    pub hold: Option<pannier_model::fleet::Hold>,
}

/// Starts or ends the drain of a node.
#[derive(Clone, Debug)]
pub struct DrainNode {
    pub id: NodeId,
    /// `None` ends the drain.
    pub drain: Option<Drain>,
    /// The node accepts new allocations again when the drain is ended.
    pub mark_eligible: bool,
    /// Replaces the metadata of the drain that is ended, unless it is empty.
    pub cancel_meta: BTreeMap<Text, Text>,
    /// The token of the request.
    pub accessor: Option<TokenId>,
}

/// Removes a node at once.
#[derive(Clone, Debug)]
pub struct PurgeNode {
    pub id: NodeId,
}

/// Starts or cancels the move of a volume to another node.
#[derive(Clone, Debug)]
pub struct MoveVolume {
    pub volume: VolumeId,
    pub action: MoveAction,
}

#[derive(Clone, Copy, Debug)]
pub enum MoveAction {
    /// Without a target, the server chooses one.
    Start(Option<NodeId>),
    /// Returns the move that would start, and changes nothing.
    Check(Option<NodeId>),
    Cancel,
}

/// Makes a standby the node of a volume, and of those that are used together with it.
#[derive(Clone, Copy, Debug)]
pub struct FailOverVolume {
    pub volume: VolumeId,
    /// Without one, the standby with the newest copy.
    pub target: Option<NodeId>,
    /// Also if the volume's node cannot send the last changes, or the standby is not ready.
    pub accepts_loss: bool,
}

/// Cancels the switch of a volume to its standby, while the volume is still on the old node.
#[derive(Clone, Copy, Debug)]
pub struct CancelSwitch {
    pub volume: VolumeId,
}

/// Starts or cancels the rebalancing of the cluster. A run that is not stored has the `modify_index` 0.
#[derive(Clone, Copy, Debug)]
pub enum ChangeRebalance {
    Start { packs: bool, keeps_single: bool, is_dry_run: bool },
    Cancel,
}

/// Writes, deletes or locks a variable. If nothing has to change, the response is the variable's index.
#[derive(Clone)]
pub struct ChangeVariable {
    pub key: VariableKey,
    pub change: VariableRequest,
}

/// Creates a new key for variables.
#[derive(Clone, Debug)]
pub struct RotateRootKey {
    /// Encrypt existing variables with it, too.
    pub full: bool,
}

/// Gives the key that signs identities an RSA pair, unless a key has one.
#[derive(Clone, Debug)]
pub struct AddRsaKey;

impl AddRsaKey {
    pub fn is_needed(state: &crate::State) -> bool {
        state.signing_keys().next().is_some() && state.signing_keys().all(|key| key.rsa.is_none())
    }
}

/// Removes a key that no variable uses.
#[derive(Clone, Debug)]
pub struct RemoveRootKey {
    pub id: KeyId,
}

/// Starts a collection of all garbage, independent of its age.
#[derive(Clone, Debug)]
pub struct CollectGarbage;

/// The child that a dispatch started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dispatched {
    pub job_id: Text,
    pub job_create_index: u64,
    /// `None` if an earlier dispatch with the same token started the child.
    pub eval_id: Option<EvalId>,
    pub index: u64,
}

/// The result of a change to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeChange {
    pub eval_ids: Vec<EvalId>,
    pub index: u64,
}
