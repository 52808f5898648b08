//! The operations of a server that the API uses.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{Items, Variable, VariableKey, VariableRequest};
use pannier_model::version_tag::VersionTag;
use pannier_model::{AllocId, DeploymentId, Eligibility, EvalId, Job, JobKey, NodeId, Text};
use pannier_scheduler::{DryRun, Explanation};
use pannier_state::requests::{
    DeploymentChange, DispatchJob, Dispatched, Drain, NodeChange, RegisterJob, Registered, ScaleJob, ServerError,
};
use pannier_state::{State, Store};

/// The future result of an operation.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ServerError>>;

/// The default of all operations, for agents without a server.
pub(super) fn refuse<'a, T: Send + 'a>() -> Answer<'a, T> {
    async { Err(ServerError::NoLeader) }.boxed()
}

/// The server of this agent. Reads use [`Self::store`]. When the future of a write resolves, the write is on the disks of a quorum. An
/// agent without a server implements only the methods that have no default.
#[expect(unused_variables, reason = "the defaults refuse every request")]
pub trait ServerHandle: Send + Sync + 'static {
    fn store(&self) -> &Arc<Store>;

    fn status(&self) -> ServerStatus;

    /// Resolves when [`Self::store`] contains every write that was acknowledged before the call. The leader confirms this by its lease, or,
    /// if `consistent`, by asking a quorum, which does not depend on clocks.
    fn read_barrier(&self, consistent: bool) -> Answer<'_, ()> {
        refuse()
    }

    /// The reasons to reject a job: its drivers cannot run it, or it has too many instances.
    fn problems(&self, job: &Job) -> Vec<String>;

    fn register_job(&self, request: RegisterJob) -> Answer<'_, Registered> {
        refuse()
    }

    fn deregister_job(&self, key: JobKey, purge: bool, no_shutdown_delay: bool, eval_priority: Option<u8>) -> Answer<'_, Registered> {
        refuse()
    }

    /// Evaluates an unchanged job again. `force_reschedule` replaces failed instances without the delay of their policy.
    fn evaluate_job(&self, key: JobKey, force_reschedule: bool) -> Answer<'_, Registered> {
        refuse()
    }

    fn scale_job(&self, key: JobKey, request: ScaleJob) -> Answer<'_, Registered> {
        refuse()
    }

    /// Registers the specification of an earlier version again. With `enforce_prior`, only if this is the current version.
    fn revert_job(&self, key: JobKey, version: u64, enforce_prior: Option<u64>) -> Answer<'_, Registered> {
        refuse()
    }

    /// Returns the index of the change.
    fn set_job_stability(&self, key: JobKey, version: u64, stable: bool) -> Answer<'_, u64> {
        refuse()
    }

    /// Starts a child of a parameterized job.
    fn dispatch_job(&self, key: JobKey, request: DispatchJob) -> Answer<'_, Dispatched> {
        refuse()
    }

    /// Starts a child of a periodic job now.
    fn force_periodic_job(&self, key: JobKey) -> Answer<'_, Registered> {
        refuse()
    }

    /// Returns what a registration of the job would change. Writes nothing.
    fn plan_job(&self, job: Job) -> Answer<'_, DryRun> {
        refuse()
    }

    /// Returns why the instances of a job are on their nodes, or why they have none. Writes nothing.
    fn explain_job(&self, key: JobKey) -> Answer<'_, Explanation> {
        refuse()
    }

    /// Stops an allocation. The scheduler replaces it; with `reschedule`, in the same way as after a failure.
    fn stop_allocation(&self, id: AllocId, no_shutdown_delay: bool, reschedule: bool) -> Answer<'_, Registered> {
        refuse()
    }

    /// Deletes evaluations. The scheduler must be paused.
    fn delete_evaluations(&self, ids: Vec<EvalId>) -> Answer<'_, u64> {
        refuse()
    }

    /// Fails a deployment. The job returns to its stable version if its `update` block has `auto_revert`.
    fn fail_deployment(&self, id: DeploymentId) -> Answer<'_, DeploymentChange> {
        refuse()
    }

    fn pause_deployment(&self, id: DeploymentId, pause: bool) -> Answer<'_, DeploymentChange> {
        refuse()
    }

    /// Promotes the canaries of the groups; `None` means all groups.
    fn promote_deployment(&self, id: DeploymentId, groups: Option<Vec<String>>) -> Answer<'_, DeploymentChange> {
        refuse()
    }

    /// Marks allocations of a deployment as healthy or unhealthy for an operator.
    fn set_allocation_health(&self, id: DeploymentId, healthy: Vec<AllocId>, unhealthy: Vec<AllocId>) -> Answer<'_, DeploymentChange> {
        refuse()
    }

    fn evaluate_node(&self, id: NodeId) -> Answer<'_, NodeChange> {
        refuse()
    }

    fn set_node_eligibility(&self, id: NodeId, eligibility: Eligibility) -> Answer<'_, NodeChange> {
        refuse()
    }

    /// Starts a drain. `None` ends it; with `mark_eligible`, the node then accepts new allocations again.
    fn drain_node(&self, id: NodeId, drain: Option<Drain>, mark_eligible: bool) -> Answer<'_, NodeChange> {
        refuse()
    }

    fn purge_node(&self, id: NodeId) -> Answer<'_, NodeChange> {
        refuse()
    }

    /// With `check_index`, only if it is the configuration's modify index. Returns the index of the change.
    fn set_scheduler_config(&self, config: SchedulerConfig, check_index: Option<u64>) -> Answer<'_, u64> {
        refuse()
    }

    fn upsert_node_pool(&self, pool: NodePool) -> Answer<'_, u64> {
        refuse()
    }

    fn delete_node_pool(&self, name: Text) -> Answer<'_, u64> {
        refuse()
    }

    fn upsert_namespace(&self, namespace: Namespace) -> Answer<'_, u64> {
        refuse()
    }

    fn delete_namespace(&self, name: Text) -> Answer<'_, u64> {
        refuse()
    }

    /// Gives a name to a version of a job. Named versions are not deleted.
    fn tag_job_version(&self, key: JobKey, version: u64, tag: VersionTag) -> Answer<'_, u64> {
        refuse()
    }

    fn untag_job_version(&self, key: JobKey, name: Text) -> Answer<'_, u64> {
        refuse()
    }

    /// Decrypts the items of a variable in `state`.
    fn variable_items(&self, state: &State, variable: &Variable) -> Result<Items, ServerError> {
        Err(ServerError::NoLeader)
    }

    /// Returns the index of the change, or that of the variable if nothing had to change.
    fn change_variable(&self, key: VariableKey, request: VariableRequest) -> Answer<'_, u64> {
        refuse()
    }

    /// Creates a new key for variables. With `full`, existing variables are encrypted with it, too.
    fn rotate_root_key(&self, full: bool) -> Answer<'_, KeyId> {
        refuse()
    }

    fn remove_root_key(&self, id: KeyId) -> Answer<'_, u64> {
        refuse()
    }

    fn collect_garbage(&self) -> Answer<'_, ()> {
        refuse()
    }
}

/// The cluster as one server sees it.
#[derive(Clone, Debug, Default)]
pub struct ServerStatus {
    /// The name of this server in `peers`.
    pub name: String,
    pub region: String,
    pub datacenter: String,
    pub is_leader: bool,
    /// RPC address of the leader, if there is one.
    pub leader: Option<String>,
    pub peers: Vec<Peer>,
    pub term: u64,
    pub last_log_index: u64,
    pub commit_index: u64,
    pub applied_index: u64,
    pub last_snapshot_index: u64,
    /// Milliseconds since the last message from the leader; 0 on the leader.
    pub last_contact_ms: u64,
}

/// One server of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    pub id: String,
    pub name: String,
    /// `ip:port` of its RPC.
    pub address: String,
    pub voter: bool,
    pub leader: bool,
    /// Whether it has answered recently.
    pub alive: bool,
}
