//! What a request does. Where Nomad's policies have a capability, it has the same name here.

use std::ops::BitOr;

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

/// The rules of a policy that decide about a capability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Area {
    /// No rule: every holder of a policy has the capability.
    Everybody,
    /// `namespace`, and `job` in it.
    Job,
    /// `path` in the `variables` of a `namespace`.
    Variable,
    /// Any right in the namespace.
    Namespace,
    /// No rule: a token may read its own policies and roles, and the handlers select them.
    Own,
    NodePool,
    HostVolume,
    Node,
    Agent,
    Operator,
    Quota,
    /// No rule: only management tokens have the capability.
    Management,
}

/// Each entry is `Variant "name" Level Area,`. The level is the lowest that has the capability.
macro_rules! capabilities {
    ($($(#[$doc:meta])* $variant:ident $name:literal $level:ident $area:ident,)*) => {
        /// The right that a route or page needs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Capability {
            $($(#[$doc])* $variant,)*
        }

        impl Capability {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in messages. Capabilities of jobs have this name in policies.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(crate) fn level(self) -> Level {
                match self {
                    $(Self::$variant => Level::$level,)*
                }
            }

            pub(crate) fn area(self) -> Area {
                match self {
                    $(Self::$variant => Area::$area,)*
                }
            }
        }
    };
}

capabilities! {
    /// Everybody has it: load balancers and verifiers of identities have no token.
    Public "public" Public Everybody,
    /// Read the addresses of the leader and its peers, and the names of regions.
    StatusRead "status-read" List Everybody,
    MetricsRead "metrics-read" Read Everybody,
    /// Search for ids. As with the next two, each object in the result needs its own capability.
    SearchIds "search-ids" List Everybody,
    SearchNames "search-names" Read Everybody,
    EventsRead "events-read" Read Everybody,
    /// The jobs or nodes in the result need their own capabilities.
    HistoryRead "history-read" Read Everybody,
    /// Read everything that a node has measured.
    HistoryCopy "history-copy" Everything Management,

    /// Read, configure and delete all logs of a node.
    LogManage "log-manage" Everything Management,
    /// Send a node copies of another node's logs.
    LogCopy "log-copy" Everything Management,

    /// List jobs and their allocations, without specifications.
    ListJobs "list-jobs" List Job,
    ParseJob "parse-job" Read Job,
    ReadJob "read-job" Read Job,
    ReadJobScaling "read-job-scaling" Read Job,
    ListScalingPolicies "list-scaling-policies" Read Job,
    ReadScalingPolicy "read-scaling-policy" Read Job,
    ReadServices "read-services" Discover Job,

    /// In a policy, it includes the capabilities from here to `DeleteServiceRegistration`.
    SubmitJob "submit-job" Submit Job,
    RegisterJob "register-job" Submit Job,
    PlanJob "plan-job" Submit Job,
    RevertJob "revert-job" Submit Job,
    StableJob "stable-job" Submit Job,
    EvaluateJob "evaluate-job" Submit Job,
    TagJobVersion "tag-job-version" Submit Job,
    DeregisterJob "deregister-job" Submit Job,
    PurgeJob "purge-job" Submit Job,
    ScaleJob "scale-job" Submit Job,
    ForcePeriodicJob "force-periodic-job" Submit Job,
    PromoteDeployment "promote-deployment" Submit Job,
    FailDeployment "fail-deployment" Submit Job,
    PauseDeployment "pause-deployment" Submit Job,
    UnblockDeployment "unblock-deployment" Submit Job,
    SetAllocHealthDeployment "set-alloc-health-deployment" Submit Job,
    DeleteServiceRegistration "delete-service-registration" Submit Job,
    DispatchJob "dispatch-job" Submit Job,

    ReadLogs "read-logs" Submit Job,
    ReadFs "read-fs" Submit Job,
    AllocExec "alloc-exec" Submit Job,
    /// In addition to `AllocExec`, for tasks that are not isolated from their node.
    AllocNodeExec "alloc-node-exec" Submit Job,
    AllocLifecycle "alloc-lifecycle" Submit Job,
    /// Submit a job that uses this. A policy grants these four only by their names.
    UseRawExec "use-raw-exec" Submit Job,
    UsePrivileged "use-privileged" Submit Job,
    UseHostPaths "use-host-paths" Submit Job,
    UseHostNetwork "use-host-network" Submit Job,
    /// Read the data of a volume while it moves.
    VolumeMigrate "volume-migrate" Everything Management,
    /// Read the data that an allocation leaves to its replacement.
    AllocMigrate "alloc-migrate" Submit Management,

    ImageList "image-list" Read Job,
    /// Push and delete the images of a namespace. It includes `ImageList`.
    ImagePush "image-push" Submit Job,
    /// Exchange the parts of images between nodes.
    ImageCopy "image-copy" Everything Management,

    HostVolumeRead "host-volume-read" Read Job,
    HostVolumeCreate "host-volume-create" Submit Job,
    /// Make any directory of a node a volume. It includes `HostVolumeCreate`.
    HostVolumeRegister "host-volume-register" Operate Job,
    HostVolumeDelete "host-volume-delete" Operate Job,
    /// Move, back up and restore volumes. It includes the four above.
    HostVolumeWrite "host-volume-write" Operate Job,

    SourceRead "source-read" Read Job,
    /// Start a sync, and pause and resume a source. It includes `SourceRead`.
    SourceSync "source-sync" Submit Job,
    /// Make the leader fetch from any host. A policy grants it only by its name. It includes the two above.
    SourceWrite "source-write" Operate Job,

    VariablesList "variables-list" Read Variable,
    VariablesRead "variables-read" Everything Variable,
    /// Submit a job that reads the variable. In a policy, `read` includes it.
    VariablesReadByJob "variables-read-by-job" Submit Variable,
    VariablesWrite "variables-write" Everything Variable,
    VariablesDestroy "variables-destroy" Everything Variable,

    NamespaceList "namespace-list" List Namespace,
    NamespaceRead "namespace-read" Read Namespace,
    NamespaceWrite "namespace-write" Operate Management,

    NodeList "node-list" List Node,
    NodeRead "node-read" Read Node,
    NodeWrite "node-write" Operate Node,
    /// Run a command on a node as the user of its agent.
    NodeExec "node-exec" Everything Management,
    ServerList "server-list" List Node,

    NodePoolList "node-pool-list" List NodePool,
    NodePoolRead "node-pool-read" Read NodePool,
    NodePoolWrite "node-pool-write" Operate NodePool,
    NodePoolDelete "node-pool-delete" Operate NodePool,

    MountReadOnly "mount-readonly" Submit HostVolume,
    MountReadWrite "mount-readwrite" Submit HostVolume,

    AgentRead "agent-read" Read Agent,
    /// Follow an agent's log. In a policy, `read` includes it.
    AgentMonitor "agent-monitor" Operate Agent,
    AgentWrite "agent-write" Operate Agent,
    /// Replace the program that an agent runs.
    AgentUpgrade "agent-upgrade" Everything Management,
    /// Choose where the state is saved, with the key that opens its variables.
    ClusterBackup "cluster-backup" Everything Management,

    /// Change the members of the Raft group, collect garbage, and delete evaluations.
    ClusterManage "cluster-manage" Operate Management,
    OperatorRead "operator-read" Read Operator,
    OperatorWrite "operator-write" Operate Operator,
    KeyringRead "keyring-read" Read Operator,
    KeyringRotate "keyring-rotate" Operate Operator,
    KeyringDelete "keyring-delete" Operate Operator,
    SnapshotSave "snapshot-save" Credentials Operator,
    AuditRead "audit-read" Credentials Operator,
    SnapshotRestore "snapshot-restore" Credentials Management,

    QuotaRead "quota-read" Read Quota,
    QuotaWrite "quota-write" Operate Quota,

    PolicyRead "policy-read" Read Own,
    /// List and revoke tokens.
    AclManage "acl-manage" Operate Management,
    /// Create or replace tokens and certificate authorities.
    IssueCredentials "issue-credentials" Credentials Management,
}

impl Capability {
    /// Whether its holder can become root on a node.
    pub(crate) fn amounts_to_root(self) -> bool {
        let reaches_into_node = matches!(self, Self::UseRawExec | Self::UsePrivileged | Self::UseHostPaths | Self::AllocNodeExec);
        // A source submits jobs later, when its creator is no longer known.
        let gives_such_rights = matches!(self, Self::SourceWrite | Self::SnapshotRestore | Self::IssueCredentials);
        reaches_into_node || gives_such_rights || self == Self::HostVolumeRegister || self.level() == Level::Everything
    }

    /// Whether the rules for this capability are about such a resource.
    pub fn applies_to(self, resource: crate::Resource<'_>) -> bool {
        use crate::Resource::{Cluster, HostVolume, Job, Namespace, NodePool, Variable};
        match self.area() {
            Area::Job => matches!(resource, Job(_) | Namespace(_)),
            Area::Variable => matches!(resource, Variable { .. }),
            Area::Namespace => matches!(resource, Namespace(_)),
            Area::NodePool => matches!(resource, NodePool(_) | Cluster),
            Area::HostVolume => matches!(resource, HostVolume(_) | Cluster),
            _ => resource == Cluster,
        }
    }
}

/// A set of capabilities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities(u128);

const _: () = assert!(Capability::ALL.len() <= u128::BITS as usize);

impl Capabilities {
    pub(crate) fn contains(self, capability: Capability) -> bool {
        self.0 & (1 << capability as u32) != 0
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl FromIterator<Capability> for Capabilities {
    fn from_iter<I: IntoIterator<Item = Capability>>(capabilities: I) -> Self {
        Self(capabilities.into_iter().fold(0, |bits, capability| bits | (1 << capability as u32)))
    }
}

impl BitOr for Capabilities {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
