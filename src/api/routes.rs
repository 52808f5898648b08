//! The list of all documented routes. The router uses it, and a test generates `/v1/openapi.json` from it.

use axum::http::Method;
use futures_util::future::BoxFuture;

use super::call::{Answer, Call};
#[cfg(test)]
use super::openapi::documented::*;
use super::{
    acl, agent, allocations, authorities, autopilot, deployments, evaluations, events, jobs, members, metrics, namespaces, node_pools,
    node_requests, nodes, openapi, operator,
};
use super::{keyring, scaling, search, search_fuzzy, services, snapshots, status, system, variables};

/// The HTTP method of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    Get,
    /// PUT or POST, which are equivalent in all routes.
    Put,
    Delete,
}

impl Verb {
    pub fn of(method: &Method) -> Option<Self> {
        match *method {
            Method::GET | Method::HEAD => Some(Self::Get),
            Method::PUT | Method::POST => Some(Self::Put),
            Method::DELETE => Some(Self::Delete),
            _ => None,
        }
    }
}

/// The permission that a request needs. Each permission includes those above it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// No permission is needed: load balancers and verifiers of identities have no token.
    Anyone,
    /// To find services. The identity of any task is enough.
    Discover,
    /// To see which objects there are. Root on any node may do this without a token.
    List,
    /// To see the cluster's state.
    Read,
    /// To run jobs, and to read their output.
    Submit,
    /// To change the cluster.
    Operate,
    /// To read, give out or replace secrets. Callers on the same machine need a token for this, too.
    Secrets,
    /// Like `Secrets`. On an agent without tokens, only root has this permission.
    RootSecrets,
}

/// The agent that answers a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Any server. It first catches up with the leader, unless the client accepts old data.
    Server,
    Leader,
    /// The node of the allocation in the path, or the node in the query.
    Node,
    /// The agent that receives the request.
    Agent,
}

/// A handler as a plain function pointer.
pub type Handler = fn(Call) -> BoxFuture<'static, Answer>;

/// A route. `matching` explains the variables in templates, such as `{id}`.
#[derive(Clone, Copy)]
pub struct Route {
    pub verb: Verb,
    pub template: &'static str,
    pub permission: Permission,
    pub served_by: ServedBy,
    pub summary: &'static str,
    pub handler: Handler,
    /// Names of query parameters, or of groups of them (see `parameter_names`).
    pub parameters: &'static [&'static str],
    #[cfg(test)]
    pub documented: Documented,
}

/// `Verb "template" Permission ServedBy [parameters] (Body) -> Response = handler => "summary";`.
/// Parameters, body and response are optional.
macro_rules! routes {
    ($(
        $verb:ident $template:literal $permission:ident $served_by:ident $([$($parameter:ident)+])? $(($body:ty))? $(-> $answer:ty =)? $handler:path => $summary:literal;
    )*) => {
        &[$(Route {
            verb: Verb::$verb,
            template: $template,
            permission: Permission::$permission,
            served_by: ServedBy::$served_by,
            summary: $summary,
            handler: |call| Box::pin($handler(call)),
            parameters: &[$($(stringify!($parameter)),+)?],
            #[cfg(test)]
            documented: Documented {
                body: routes!(@shape $($body)?),
                answer: routes!(@shape $($answer)?),
            },
        }),*]
    };
    (@shape) => { None };
    (@shape $type:ty) => { Some(Shape::of::<$type>()) };
}

/// All routes, grouped by noun.
pub static ROUTES: &[Route] = routes! {
    Get "/v1/jobs" List Server [blocking namespace list meta] -> Vec<JobListStub> = jobs::list::list => "List jobs";
    Put "/v1/jobs" Submit Leader [namespace] (JobRegisterRequest) -> JobRegisterResponse = jobs::register::register => "Register a job";
    Put "/v1/jobs/parse" Read Server [diagnostics] (JobParseRequest) -> ApiJob = jobs::parse::parse => "Parse a job's HCL into its JSON";
    Get "/v1/jobs/results" Read Server [blocking namespace list] -> Vec<JobResult> = jobs::results::list => "List the results of jobs that were garbage-collected soon after their end";
    Get "/v1/jobs/statuses" List Server [blocking namespace list] -> Vec<JobState> = jobs::statuses::statuses => "List the states of jobs and their allocations, the latest change first";
    Put "/v1/jobs/statuses" List Server [blocking namespace list] (JobStatusesRequest) -> Vec<JobState> = jobs::statuses::statuses => "List the states of the jobs in the request body";
    Put "/v1/validate/job" Read Server [namespace] (JobValidateRequest) -> JobValidateResponse = jobs::parse::validate => "Check a job without registering it";
    Get "/v1/job/{id}" Read Server [blocking namespace] -> ApiJob = jobs::read::read => "Read a job";
    Put "/v1/job/{id}" Submit Leader [namespace] (JobRegisterRequest) -> JobRegisterResponse = jobs::register::update => "Update a job";
    Delete "/v1/job/{id}" Submit Leader [namespace purge no_shutdown_delay eval_priority] -> JobDeregisterResponse = jobs::register::deregister => "Stop a job, or delete it with purge=true";
    Put "/v1/job/{id}/evaluate" Submit Leader [namespace] (JobEvaluateRequest) -> JobRegisterResponse = jobs::register::evaluate => "Evaluate a job again";
    Get "/v1/job/{id}/allocations" Read Server [blocking namespace all] -> Vec<AllocationListStub> = jobs::read::allocations => "List a job's allocations";
    Get "/v1/job/{id}/evaluations" Read Server [blocking namespace] -> Vec<Evaluation> = jobs::read::evaluations => "List a job's evaluations";
    Get "/v1/job/{id}/deployments" Read Server [blocking namespace all] -> Vec<Deployment> = jobs::read::deployments => "List a job's deployments";
    Get "/v1/job/{id}/deployment" Read Server [blocking namespace] -> Option<Deployment> = jobs::read::latest_deployment => "Read a job's latest deployment";
    Get "/v1/job/{id}/summary" Read Server [blocking namespace] -> JobSummary = jobs::read::summary => "Count a job's allocations by state";
    Put "/v1/job/{id}/dispatch" Submit Leader [namespace idempotency_token] (JobDispatchRequest) -> JobDispatchResponse = jobs::launch::dispatch => "Run a parameterized job once";
    Put "/v1/job/{id}/dispatch/batch" Submit Leader [namespace] (JobDispatchBatchRequest) -> JobDispatchBatchResponse = jobs::launch::dispatch_batch => "Run a parameterized job many times";
    Put "/v1/job/{id}/dispatch/payload" Submit Leader [namespace idempotency_token] -> JobDispatchResponse = jobs::launch::dispatch_payload => "Run a parameterized job once, with the request body as payload";
    Put "/v1/job/{id}/periodic/force" Submit Leader [namespace] -> PeriodicForceResponse = jobs::launch::force_periodic => "Run a periodic job now";
    Put "/v1/job/{id}/plan" Submit Leader [namespace] (JobPlanRequest) -> JobPlanResponse = jobs::plan::plan => "Show what registering a job would change";
    Get "/v1/job/{id}/explain" Read Server [namespace] -> JobExplanation = jobs::explain::explain => "Explain where a job's instances were placed, or why they could not be placed";
    Get "/v1/job/{id}/versions" Read Server [blocking namespace diffs diff_tag diff_version] -> JobVersionsResponse = jobs::versions::versions => "List a job's versions, newest first";
    Put "/v1/job/{id}/versions/{name}/tag" Submit Leader [namespace] (JobTagRequest) -> JobTagResponse = jobs::tags::tag => "Give a job version a name; named versions are not deleted";
    Delete "/v1/job/{id}/versions/{name}/tag" Submit Leader [namespace] -> JobTagResponse = jobs::tags::untag => "Remove the name of a job version";
    Get "/v1/job/{id}/actions" Read Server [blocking namespace] -> Vec<JobAction> = jobs::actions::list => "List the actions of a job's tasks";
    Get "/v1/job/{id}/action" Submit Node [namespace action allocID group task tty] node_requests::exec::not_a_socket => "Run an action inside its task, over a WebSocket";
    Put "/v1/job/{id}/action" Submit Node [namespace action allocID group task tty] node_requests::exec::action => "The same, with the messages as lines of the request and response bodies";
    Put "/v1/job/{id}/revert" Submit Leader [namespace] (JobRevertRequest) -> JobRegisterResponse = jobs::versions::revert => "Go back to an earlier version";
    Put "/v1/job/{id}/stable" Submit Leader [namespace] jobs::versions::stable => "Mark a version as stable";
    Get "/v1/job/{id}/submission" Read Server [blocking namespace version] -> JobSubmission = jobs::versions::submission => "Read the source text of a job";
    Get "/v1/job/{id}/scale" Read Server [blocking namespace] -> ScaleStatus = jobs::scale::status => "Read the counts of a job's groups";
    Get "/v1/job/{id}/services" Read Server [blocking namespace] -> Vec<ServiceRegistration> = services::of_job => "List the instances of a job's services";
    Put "/v1/job/{id}/scale" Submit Leader [namespace] (ScaleRequest) -> JobRegisterResponse = jobs::scale::scale => "Change the count of a group";

    Get "/v1/nodes" List Server [blocking list os resources] -> Vec<NodeListStub> = nodes::list => "List nodes";
    Get "/v1/node/{id}" List Server [blocking] -> Node = nodes::read => "Read a node";
    Get "/v1/node/{id}/allocations" Read Server [blocking jobs] -> Vec<Allocation> = nodes::allocations => "List a node's allocations in full";
    Put "/v1/node/{id}/evaluate" Operate Leader -> NodeUpdateResponse = nodes::evaluate => "Evaluate every job on a node again";
    Put "/v1/node/{id}/eligibility" Operate Leader (NodeEligibilityRequest) -> NodeUpdateResponse = nodes::set_eligibility => "Allow or prevent new allocations on a node";
    Put "/v1/node/{id}/drain" Operate Leader [enable] (NodeDrainRequest) -> NodeUpdateResponse = nodes::drain => "Start or stop a drain, which moves a node's allocations to other nodes";
    Put "/v1/node/{id}/purge" Operate Leader -> NodeUpdateResponse = nodes::purge => "Delete a node";
    Get "/v1/node/pools" List Server [blocking list] -> Vec<NodePool> = node_pools::list => "List node pools";
    Put "/v1/node/pools" Operate Leader (NodePool) node_pools::write => "Create or update a node pool";
    Get "/v1/node/pool/{name}" Read Server [blocking] -> NodePool = node_pools::read => "Read a node pool";
    Put "/v1/node/pool/{name}" Operate Leader (NodePool) node_pools::write => "Create or update a node pool";
    Delete "/v1/node/pool/{name}" Operate Leader node_pools::delete => "Delete a node pool without nodes and jobs";
    Get "/v1/node/pool/{name}/jobs" Read Server [blocking namespace list meta] -> Vec<JobListStub> = node_pools::jobs => "List the jobs of a pool";
    Get "/v1/node/pool/{name}/nodes" Read Server [blocking list os resources] -> Vec<NodeListStub> = node_pools::nodes => "List the nodes of a pool";

    Get "/v1/allocations" List Server [blocking namespace list resources task_states] -> Vec<AllocationListStub> = allocations::list => "List allocations";
    Get "/v1/allocation/{id}" Read Server [blocking] -> Allocation = allocations::read => "Read an allocation with its job";
    Get "/v1/allocation/{id}/checks" Read Node -> std::collections::BTreeMap<String, CheckResult> = node_requests::checks => "Read the results of an allocation's health checks";
    Get "/v1/allocation/{id}/services" Read Server [blocking] -> Vec<ServiceRegistration> = services::of_allocation => "List the services of an allocation";
    Put "/v1/allocation/{id}/stop" Submit Leader [no_shutdown_delay reschedule] -> AllocationStopResponse = allocations::stop => "Stop an allocation and start a replacement";

    Get "/v1/services" Discover Server [blocking namespace] -> Vec<ServiceListStub> = services::list => "List the services that have running instances";
    Get "/v1/service/{name}" Discover Server [blocking namespace list health choose] -> Vec<ServiceRegistration> = services::read => "List the instances of a service";
    Delete "/v1/service/{name}/{id}" Submit Server services::delete => "Accepted for compatibility: registrations are removed automatically";

    Get "/v1/evaluations" List Server [blocking namespace list job status] -> Vec<Evaluation> = evaluations::list => "List evaluations";
    Delete "/v1/evaluations" Operate Leader (EvalDeleteRequest) -> EvalCount = evaluations::delete => "Delete evaluations while the scheduler is paused";
    Get "/v1/evaluations/count" Read Server [blocking namespace prefix filter job status] -> EvalCount = evaluations::count => "Count evaluations";
    Get "/v1/evaluation/{id}" Read Server [blocking related] -> Evaluation = evaluations::read => "Read an evaluation";
    Get "/v1/evaluation/{id}/allocations" Read Server [blocking] -> Vec<AllocationListStub> = evaluations::allocations => "List the allocations an evaluation placed";

    Get "/v1/deployments" List Server [blocking namespace list] -> Vec<Deployment> = deployments::list => "List deployments";
    Get "/v1/deployment/{id}" Read Server [blocking] -> Deployment = deployments::read => "Read a deployment";
    Get "/v1/deployment/allocations/{id}" Read Server [blocking] -> Vec<AllocationListStub> = deployments::allocations => "List a deployment's allocations";
    Put "/v1/deployment/fail/{id}" Submit Leader -> DeploymentUpdateResponse = deployments::fail => "Fail a deployment";
    Put "/v1/deployment/pause/{id}" Submit Leader (DeploymentPauseRequest) -> DeploymentUpdateResponse = deployments::pause => "Pause or resume a deployment";
    Put "/v1/deployment/promote/{id}" Submit Leader (DeploymentPromoteRequest) -> DeploymentUpdateResponse = deployments::promote => "Promote the canaries of a deployment";
    Put "/v1/deployment/allocation-health/{id}" Submit Leader (DeploymentAllocHealthRequest) -> DeploymentUpdateResponse = deployments::set_health => "Mark allocations of a deployment as healthy or unhealthy";
    Put "/v1/deployment/unblock/{id}" Submit Leader deployments::unblock => "Rejected: only deployments in several regions can be unblocked";

    Get "/v1/vars" Read Server [blocking namespace list] -> Vec<VariableMetadata> = variables::list => "List variables without their items";
    Get "/v1/var/{path}" RootSecrets Server [blocking namespace] -> Variable = variables::read => "Read a variable";
    Put "/v1/var/{path}" RootSecrets Leader [namespace cas locks] (Variable) -> Variable = variables::write => "Write a variable, or acquire, renew or release its lock; 409 with the current variable if that is not possible";
    Delete "/v1/var/{path}" RootSecrets Leader [namespace cas] variables::delete => "Delete a variable; 409 with the current variable if that is not possible";

    Get "/v1/namespaces" List Server [blocking list] -> Vec<Namespace> = namespaces::list => "List namespaces";
    Put "/v1/namespace" Operate Leader (Namespace) namespaces::write => "Create or update a namespace";
    Get "/v1/namespace/{name}" Read Server [blocking] -> Namespace = namespaces::read => "Read a namespace";
    Put "/v1/namespace/{name}" Operate Leader (Namespace) namespaces::write => "Create or update a namespace";
    Delete "/v1/namespace/{name}" Operate Leader namespaces::delete => "Delete an empty namespace";

    Get "/v1/scaling/policies" Read Server [blocking namespace job type] -> Vec<ScalingPolicyListStub> = scaling::list => "List the scaling blocks of jobs for an autoscaler";
    Get "/v1/scaling/policy/{id}" Read Server [blocking] -> ScalingPolicy = scaling::read => "Read a group's scaling block";

    Put "/v1/search" List Server [namespace] (SearchRequest) -> SearchResponse = search::search => "Find objects by the beginning of their id";
    Put "/v1/search/fuzzy" Read Server [namespace] (FuzzySearchRequest) -> FuzzySearchResponse = search_fuzzy::search => "Find objects by a part of their name";
    Get "/v1/event/stream" Read Server [index namespace topic stale] -> EventBatch = events::stream::stream => "Stream the cluster's events as lines of JSON";

    Get "/v1/client/fs/ls/{alloc}" Submit Node [path] -> Vec<FsEntry> = node_requests::files::list => "List a directory of an allocation";
    Get "/v1/client/fs/stat/{alloc}" Submit Node [path] -> FsEntry = node_requests::files::stat => "Describe a file of an allocation";
    Get "/v1/client/fs/cat/{alloc}" Submit Node [path] node_requests::files::cat => "Read a file of an allocation";
    Get "/v1/client/fs/readat/{alloc}" Submit Node [path offset limit] node_requests::files::read_at => "Read a part of a file of an allocation";
    Get "/v1/client/fs/stream/{alloc}" Submit Node [path follow plain offset origin] node_requests::files::follow => "Follow a file of an allocation";
    Get "/v1/client/fs/logs/{alloc}" Submit Node [task type follow plain offset origin at times] node_requests::files::logs => "Read or follow a task's output";
    Get "/v1/client/fs/search/{alloc}" Submit Node [task type text at] -> LogSearchResponse = node_requests::log_search::search => "Find the lines of a task's output that contain a text";
    Get "/v1/client/images" Read Node [node_id] -> Vec<NodeImage> = node_requests::images::list => "List a node's container images";
    Put "/v1/client/images/pull" Operate Node [node_id] (ImagePullRequest) -> NodeImage = node_requests::images::pull => "Pull an image from its registry";
    Put "/v1/client/images/import" Operate Node [node_id] (ImageImportRequest) -> Vec<NodeImage> = node_requests::images::import => "Import images from an archive on the node";
    Put "/v1/client/images/prune" Operate Node [node_id] -> ImagePruneResponse = node_requests::images::prune => "Remove the images that no task uses";
    Get "/v1/client/stats" Read Node [node_id] -> HostStats = node_requests::node_stats => "Usage of a node";
    Get "/v1/client/allocation/{id}/stats" Read Node [task] -> AllocResourceUsage = node_requests::allocation_stats => "Usage of an allocation";
    Get "/v1/client/allocation/{id}/checks" Read Node -> std::collections::BTreeMap<String, CheckResult> = node_requests::checks => "Read the results of an allocation's health checks";
    Get "/v1/client/allocation/{id}/exec" Submit Node [task command tty] node_requests::exec::not_a_socket => "Run a command inside a running task, over a WebSocket";
    Put "/v1/client/allocation/{id}/exec" Submit Node [task command tty] node_requests::exec::exec => "The same, with the messages as lines of the request and response bodies";
    Get "/v1/client/allocation/{id}/snapshot" Submit Node node_requests::data => "Read the data of an ended allocation for its replacement, as a tar archive";
    Get "/v1/client/metadata" Read Node [node_id] -> NodeMetaResponse = node_requests::metadata => "Read a node's metadata";
    Put "/v1/client/metadata" Operate Node [node_id] (NodeMetaRequest) -> NodeMetaResponse = node_requests::change_metadata => "Change a node's metadata while it runs";
    Get "/v1/client/gc" Operate Node [node_id] node_requests::collect => "Remove the directories of a node's ended allocations";
    Put "/v1/client/gc" Operate Node [node_id] node_requests::collect => "Remove the directories of a node's ended allocations";
    Get "/v1/client/allocation/{id}/gc" Operate Node node_requests::collect_allocation => "Remove the directory of an ended allocation";
    Put "/v1/client/allocation/{id}/gc" Operate Node node_requests::collect_allocation => "Remove the directory of an ended allocation";
    Put "/v1/client/allocation/{id}/restart" Submit Node (AllocationRestartRequest) node_requests::restart => "Restart tasks of an allocation in place";
    Put "/v1/client/allocation/{id}/signal" Submit Node (AllocationSignalRequest) node_requests::signal => "Send a signal to tasks of an allocation";

    Get "/v1/agent/self" Read Agent -> AgentSelf = agent::own => "The agent's configuration, member and statistics";
    Get "/v1/agent/members" List Server -> ServerMembers = agent::members => "List the servers with their status";
    Get "/v1/agent/servers" List Server -> Vec<String> = agent::servers => "Addresses of the servers";
    Put "/v1/agent/servers" Operate Server [address] agent::set_servers => "Check the addresses of servers; nodes get them from the cluster";
    Get "/v1/agent/health" Anyone Agent [type] -> AgentHealth = agent::health => "Read the health of the agent's server and node";
    Get "/v1/agent/host" Read Agent -> AgentHost = agent::host => "Describe the machine that the agent runs on";
    Put "/v1/agent/join" Operate Agent [address] -> AgentJoinResponse = agent::join => "Explain how a server joins: with a token";
    Get "/v1/agent/schedulers" Read Agent -> AgentSchedulers = agent::schedulers => "The scheduler of the server";
    Get "/v1/agent/schedulers/config" Read Agent -> AgentSchedulersConfig = agent::schedulers_config => "The scheduler's settings on the server";
    Get "/v1/agent/monitor" Operate Node [log_level log_json plain node_id server_id] agent::monitor::monitor => "Follow the agent's log";
    Get "/v1/agent/program" Read Node [node_id server_id] -> AgentProgram = agent::program::read => "Describe the program that an agent runs";
    Put "/v1/agent/program" RootSecrets Node [node_id server_id sha256] agent::program::replace => "Restart an agent with the program in the request body";
    Get "/v1/metrics" Read Agent [format] -> MetricsSummary = metrics::read => "The agent's metrics, as JSON or with format=prometheus";

    Get "/v1/status/leader" List Server -> String = status::leader => "Address of the leader";
    Get "/v1/status/peers" List Server -> Vec<String> = status::peers => "Addresses of the servers that vote";
    Get "/v1/regions" List Server -> Vec<String> = status::regions => "Names of the known regions";
    Get "/v1/operator/raft/configuration" Read Server -> RaftConfiguration = operator::raft_configuration => "List the servers of the Raft group";
    Delete "/v1/operator/raft/peer" Operate Leader [id address] members::remove_peer => "Remove a server from the Raft group";
    Put "/v1/operator/raft/transfer-leadership" Operate Leader [id address] members::transfer_leadership => "Make another server the leader";
    Put "/v1/agent/force-leave" Operate Leader [node] members::force_leave => "Remove a server or a node from the cluster permanently";
    Get "/v1/operator/join-tokens" Operate Server -> Vec<JoinTokenInfo> = members::join_tokens => "List the join tokens";
    Put "/v1/operator/join-tokens" Secrets Leader (JoinTokenRequest) -> JoinTokenInfo = members::create_join_token => "Create a join token";
    Delete "/v1/operator/join-token/{id}" Operate Leader members::revoke_join_token => "Revoke a join token";
    Put "/v1/acl/bootstrap" Anyone Server acl::bootstrap => "Rejected: the operator's token is created with the cluster";
    Get "/v1/acl/policies" Read Server -> Vec<AclPolicy> = acl::policies => "List the policies that tokens can have";
    Get "/v1/acl/policy/{name}" Read Server -> AclPolicy = acl::policy => "Read a policy with its rules";
    Put "/v1/acl/policy/{name}" Operate Server acl::change_policy => "Rejected: policies are built in";
    Delete "/v1/acl/policy/{name}" Operate Server acl::change_policy => "Rejected: policies are built in";
    Get "/v1/acl/tokens" Operate Server -> Vec<AclToken> = acl::tokens => "List the tokens for the API";
    Put "/v1/acl/token" Secrets Leader (AclToken) -> AclToken = acl::create_token => "Create a token for the API";
    Get "/v1/acl/token/self" Anyone Server -> AclToken = acl::own_token => "Read the permissions of the request's token";
    Get "/v1/acl/token/{id}" Operate Server -> AclToken = acl::token => "Read a token without its secret";
    Put "/v1/acl/token/{id}" Secrets Leader acl::change_token => "Rejected: tokens cannot be changed";
    Delete "/v1/acl/token/{id}" Operate Leader acl::revoke_token => "Revoke a token for the API";
    Get "/v1/operator/scheduler/configuration" Read Server [blocking] -> SchedulerConfigurationResponse = operator::read_scheduler => "Read the scheduler's settings";
    Put "/v1/operator/scheduler/configuration" Operate Leader [cas] (SchedulerConfiguration) -> SchedulerSetConfigurationResponse = operator::set_scheduler => "Change the scheduler's settings, with cas=N only if unchanged since";
    Get "/v1/operator/keyring/keys" Read Server [blocking] -> Vec<RootKey> = keyring::list => "List the keys that variables are encrypted with";
    Put "/v1/operator/keyring/rotate" Operate Leader [full] -> RootKeyRotation = keyring::rotate => "Create new keys to encrypt variables and to sign identities";
    Delete "/v1/operator/keyring/key/{id}" Operate Leader keyring::remove => "Delete a key that no variable is encrypted with";
    Get "/v1/operator/autopilot/configuration" Read Server [blocking] -> AutopilotConfiguration = autopilot::read => "Read the settings of the autopilot, which manages the servers";
    Put "/v1/operator/autopilot/configuration" Operate Leader [cas] (AutopilotConfiguration) -> bool = autopilot::set => "Change the settings of the autopilot, with cas=N only if unchanged since";
    Get "/v1/operator/autopilot/health" Read Leader -> AutopilotHealth = autopilot::health => "Read the health of the servers; 429 if one is unhealthy";
    Put "/v1/operator/ca/rotate" Secrets Leader [force] -> AuthorityStep = authorities::rotate => "Carry out the next step of replacing the certificate authority";
    Put "/v1/operator/token/rotate" Secrets Leader -> OperatorToken = authorities::rotate_token => "Replace the operator's token";
    Get "/v1/operator/snapshot" Secrets Server [stale] snapshots::save => "Save the state as an archive";
    Put "/v1/operator/snapshot" Secrets Leader snapshots::restore => "Replace the state with the state in an archive";
    Put "/v1/system/gc" Operate Leader system::collect_garbage => "Delete finished jobs, evaluations, allocations and deployments now";
    Put "/v1/system/reconcile/summaries" Operate Server system::reconcile_summaries => "Does nothing: summaries are always up to date";

    Get "/v1/openapi.json" Read Agent openapi::document => "The OpenAPI document of this API";
    Get "/.well-known/jwks.json" Anyone Server -> JsonWebKeySet = system::key_set => "Public keys of workload identities";
    Get "/.well-known/openid-configuration" Anyone Server system::openid_configuration => "The OpenID Connect discovery document, if an issuer is configured";
};
