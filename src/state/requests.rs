//! Requests to a server and their results: one set of types from the HTTP API's routes to the server's functions.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use super::{Rejection, Submission};
use pannier_model::{ConfigValue, EvalId, Job, Text};

/// Why a request failed. Nothing was changed, unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// The state refused the command.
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
}

/// The input of one run of a parameterized job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DispatchJob {
    pub payload: Vec<u8>,
    pub meta: BTreeMap<Text, Text>,
    /// Comes before the time in the child's id.
    pub id_prefix: String,
    pub priority: Option<u8>,
    /// A second dispatch with this token returns the child of the first.
    pub idempotency_token: Option<Text>,
}

/// The child that a dispatch started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dispatched {
    pub job_id: Text,
    pub job_create_index: u64,
    /// `None` if an earlier dispatch with the same token started the child.
    pub eval_id: Option<EvalId>,
    pub index: u64,
}

/// The result of a write that may create an evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registered {
    /// `None` if there is nothing to schedule (periodic and parameterized jobs).
    pub eval_id: Option<EvalId>,
    /// Log index of the change.
    pub index: u64,
    pub job_modify_index: u64,
}

/// The result of a change to a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeploymentChange {
    pub eval_id: Option<EvalId>,
    pub index: u64,
    /// The version that the job was reverted to.
    pub reverted_to: Option<u64>,
}

/// The result of a change to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeChange {
    pub eval_ids: Vec<EvalId>,
    pub index: u64,
}

/// How a node is drained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    /// Allocations that are left after this time are stopped. Zero: at once; `None`: no deadline.
    pub deadline: Option<Duration>,
    pub ignore_system_jobs: bool,
    /// Shown to operators who look at the node.
    pub meta: BTreeMap<Text, Text>,
}
