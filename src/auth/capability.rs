//! What a request does. Where Nomad's policies have a capability, it has the same name here.

/// The right that a route or page needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Everybody has it: load balancers and verifiers of identities have no token.
    Public,

    /// List jobs and their allocations, evaluations and deployments, without specifications.
    ListJobs,
    ParseJob,
    ReadJob,
    SubmitJob,
    DispatchJob,
    ScaleJob,
    ReadJobScaling,
    ListScalingPolicies,
    ReadScalingPolicy,
    ReadServices,

    ReadLogs,
    ReadFs,
    AllocExec,
    AllocLifecycle,
    /// Read the data that an allocation leaves to its replacement.
    AllocMigrate,

    VariablesList,
    VariablesRead,
    VariablesWrite,
    VariablesDestroy,

    NamespaceList,
    NamespaceRead,
    NamespaceWrite,

    NodeList,
    NodeRead,
    NodeWrite,
    NodePoolList,
    NodePoolRead,
    NodePoolWrite,
    NodePoolDelete,

    /// Read the addresses of the leader and its peers, and the names of regions.
    StatusRead,
    MetricsRead,
    ServerList,
    AgentRead,
    AgentWrite,
    /// Replace the program that an agent runs.
    AgentUpgrade,

    OperatorRead,
    OperatorWrite,
    KeyringRead,
    KeyringRotate,
    KeyringDelete,
    SnapshotSave,
    SnapshotRestore,

    PolicyRead,
    /// List and revoke tokens.
    AclManage,
    /// Create or replace tokens and certificate authorities.
    IssueCredentials,
}

/// The built-in rights. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Public,
    /// Find services.
    Discover,
    /// See which objects there are.
    List,
    /// See the cluster's state.
    Read,
    /// Run jobs, and read their output.
    Submit,
    /// Change the cluster.
    Operate,
    /// Give out or replace credentials and snapshots.
    Credentials,
    /// Read and write variables, and replace the program.
    Everything,
}

impl Capability {
    /// The lowest level that has this capability.
    pub(crate) fn level(self) -> Level {
        use Capability::*;
        match self {
            Public => Level::Public,
            ReadServices => Level::Discover,
            ListJobs | NamespaceList | NodeList | NodePoolList | StatusRead | ServerList => Level::List,
            ParseJob | ReadJob | ReadJobScaling | ListScalingPolicies | ReadScalingPolicy | VariablesList | NamespaceRead | NodeRead
            | NodePoolRead | MetricsRead | AgentRead | OperatorRead | KeyringRead | PolicyRead => Level::Read,
            SubmitJob | DispatchJob | ScaleJob | ReadLogs | ReadFs | AllocExec | AllocLifecycle | AllocMigrate => Level::Submit,
            NamespaceWrite | NodeWrite | NodePoolWrite | NodePoolDelete | AgentWrite | OperatorWrite | KeyringRotate | KeyringDelete
            | AclManage => Level::Operate,
            SnapshotSave | SnapshotRestore | IssueCredentials => Level::Credentials,
            VariablesRead | VariablesWrite | VariablesDestroy | AgentUpgrade => Level::Everything,
        }
    }
}
