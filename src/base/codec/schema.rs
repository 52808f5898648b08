//! What persisted types have gained since the first release.

use std::sync::LazyLock;

/// The schema level of the first release, commit ef82540. Everything that [`ADDED`] does not list existed then.
pub const FIRST_LEVEL: u32 = 1;

/// The schema level of this build: the highest one that it writes and reads. The first addition after a release increases it by one.
pub const LEVEL: u32 = 19;

/// The schema level of the previous release. All servers of a cluster understand it, so only later additions wait for an upgrade.
pub const PREVIOUS_LEVEL: u32 = 18;

/// `(type, field or variant, level that it came with)`. A field of an enum's variant has the type `Enum::Variant`.
const ADDED: &[(&str, &str, u32)] = &[
    ("ActorKind", "FollowImage", 8),
    ("ActorKind", "Restore", 8),
    ("Actor", "commit", 8),
    ("Actor", "is_revert", 8),
    ("Actor", "parks_routes", 18),
    ("ActorKind", "Source", 8),
    ("Addition", "is_lazy", 18),
    ("Addition", "halted", 18),
    ("AlertRecord", "deferred", 15),
    ("Allocation", "endpoints", 2),
    ("AllocationUpdate", "endpoints", 2),
    ("AllocationUpdate", "outputs", 7),
    ("BackupOrder", "into_image", 16),
    ("BackupOrder", "predecessor", 18),
    ("BackupOrder", "newest_known", 19),
    ("BackupOutcome", "has_repository", 19),
    ("BackupRun", "needs_stopped_users", 17),
    ("BackupRun", "local", 18),
    ("Backups", "left_copy", 8),
    ("Backups", "restored_at", 17),
    ("Backups", "earlier", 18),
    ("Backups", "local", 18),
    ("Backups", "is_paused", 19),
    ("Backups", "starts_empty", 19),
    ("Backups", "last_restore", 19),
    ("BackupTask", "DeleteSnapshots", 18),
    ("Batch", "limits", 18),
    ("Batch", "is_halted", 18),
    ("Batch", "is_of_images", 18),
    ("CatalogueEntry", "is_fallback", 10),
    ("CertificateFailure", "kind", 17),
    ("CopyRecord", "copied_at", 17),
    ("DepartureError", "Returned", 19),
    ("DepartureError", "CannotReturn", 19),
    ("Dependency", "is_optional", 17),
    ("ClusterSecurity", "api_tokens", 2),
    ("ClusterSecurity", "sites", 17),
    ("Collected", "results", 4),
    ("Collected", "expired_results", 4),
    ("Command", "ChangeVariable", 2),
    ("Command", "ChangeRootKeys", 2),
    ("Command", "RemoveSigningKey", 2),
    ("Command", "UpsertNamespace", 2),
    ("Command", "DeleteNamespace", 2),
    ("Command", "TagJobVersion", 2),
    ("Command", "UntagJobVersion", 2),
    ("Command", "SetSuspectNodes", 4),
    ("Command", "RedeployJob", 4),
    ("Command", "WriteObjects", 4),
    ("Command", "SetCount", 6),
    ("Command", "SetCanaryWeight", 6),
    ("Command", "RetryJob", 7),
    ("Command", "SetImageTag", 8),
    ("Command", "FinishDownload", 10),
    ("Command", "ReencryptRelease", 10),
    ("Command", "SetNodeHold", 14),
    ("Command", "RecordRequest", 17),
    ("Command", "ForgetRequest", 17),
    ("Command", "ChangeProject", 17),
    ("Command", "StartRuns", 17),
    ("Command", "CancelBatch", 17),
    ("Command", "ForgetBatches", 17),
    ("Command", "ArchiveRuns", 17),
    ("Command", "ApplyPlanAt", 17),
    ("Command", "KeepResults", 18),
    ("Command", "DeleteRuns", 18),
    ("Command", "HaltBatch", 19),
    ("Command::ArchiveRuns", "kept", 18),
    ("Command::DeregisterJob", "submitter", 6),
    ("Command::LaunchPeriodic", "rewinds", 9),
    ("Command::RedeployJob", "submitter", 6),
    ("Command::RetryJob", "repeats_handlers", 14),
    ("Command::SetNodeDrain", "event", 3),
    ("Command::SetNodeDrain", "record", 8),
    ("Command::SetNodeEligibility", "event", 3),
    ("Command::SetNodeStatus", "event", 3),
    ("Common", "inputs", 7),
    ("Common", "digests", 11),
    ("Common", "proven_checks", 18),
    ("ConditionKind", "NodeCloned", 9),
    ("ConditionKind", "VolumeConflict", 9),
    ("ConditionKind", "RouteFailing", 10),
    ("ConditionKind", "MemoryLow", 10),
    ("ConditionKind", "ProcessKilled", 10),
    ("ConditionKind", "NodeMaintenance", 10),
    ("ConditionKind", "DrainBlocked", 10),
    ("ConditionKind", "LogDeliveryFailing", 13),
    ("ConditionKind", "StandbyFailing", 14),
    ("ConditionKind", "VolumeFailedOver", 14),
    ("ConditionKind", "AddressFailing", 14),
    ("ConditionKind", "HostMaintenance", 14),
    ("ConditionKind", "ApprovalNeeded", 15),
    ("ConditionKind", "DataUnprotected", 15),
    ("ConditionKind", "RestartHalted", 17),
    ("ConditionKind", "NodeReverted", 17),
    ("ConditionKind", "WindowsMissed", 17),
    ("ConditionKind", "PortBlocked", 17),
    ("ConditionKind", "OpenToLocalUsers", 18),
    ("ConditionKind", "StartsFailing", 18),
    ("ConditionKind", "NodeOutdated", 19),
    ("ConditionKind", "RestoreFailed", 19),
    ("ConditionKind", "MoveFailed", 19),
    ("DeploymentGroup", "canary_weight", 6),
    ("DeploymentGroup", "downloading", 10),
    ("DeploymentUpdate", "is_unproven", 11),
    ("DeploymentUpdate", "progress", 14),
    ("Deployment", "progress", 14),
    ("DesiredTransition", "is_requested", 11),
    ("DrainStrategy", "meta", 2),
    ("Endpoints", "cluster_addresses", 8),
    ("Endpoints", "digests", 10),
    ("Endpoints", "unready_tasks", 10),
    ("Endpoints", "settings", 18),
    ("Failure", "SettingReverted", 18),
    ("Hold", "start_index", 17),
    ("EvalTrigger", "VolumeUpdate", 7),
    ("EvalTrigger", "Step", 7),
    ("HeartbeatReply", "complete", 2),
    ("HeartbeatReply", "interval", 4),
    ("HeartbeatReply", "boot", 9),
    ("HeartbeatReply", "level_in_use", 17),
    ("Ingress", "compress", 14),
    ("IngressReport", "failures", 10),
    ("IngressReport", "addresses", 14),
    ("Job", "submitter", 6),
    ("Job", "same_node", 7),
    ("Job", "image_tags", 8),
    ("Job", "release", 10),
    ("Job", "informs_handlers", 14),
    ("Job", "staging", 14),
    ("Job", "run", 17),
    ("LinkError", "Contested", 9),
    ("LinkError", "Cloned", 9),
    ("Move", "download_error", 11),
    ("Namespace", "capabilities", 3),
    ("Namespace", "quota", 6),
    ("Namespace", "node_pools", 6),
    ("Network", "aliases", 7),
    ("Node", "events", 3),
    ("Node", "follows_heartbeat_interval", 4),
    ("Node", "is_suspect", 4),
    ("Node", "last_drain", 8),
    ("Node", "is_metered", 14),
    ("Node", "hold", 14),
    ("NodePool", "node_identity_ttl", 2),
    ("NodeUsage", "inodes", 8),
    ("NodeUsage", "task_memory", 10),
    ("PackedBatch", "volumes", 7),
    ("PackedBatch", "cluster_network", 8),
    ("PackedBatch", "downloads", 10),
    ("PackedBatch", "site", 17),
    ("Parameterized", "max_running", 7),
    ("Periodic", "max_running", 7),
    ("Pin", "OnlyInstance", 11),
    ("Port", "range", 18),
    ("Placement", "digests", 11),
    ("Placement", "proven_checks", 18),
    ("PlacementMetrics", "quota", 6),
    ("PlacementMetrics", "left_volumes", 7),
    ("Plan", "downloads", 10),
    ("Purpose", "Standby", 14),
    ("PushedImage", "is_built", 18),
    ("Release", "kept_steps", 18),
    ("TableExtras", "ingresses", 18),
    ("Row", "LaterTables", 2),
    ("Row", "Variable", 2),
    ("Row", "RootKey", 2),
    ("Row", "Namespace", 2),
    ("Row", "VersionTag", 2),
    ("Row", "Object", 4),
    ("ReschedulePolicy", "on_exit_codes", 17),
    ("Maintenance", "drain", 18),
    ("RestartOptions", "kill_timeout", 18),
    ("RestartOptions", "nodes", 18),
    ("RestartPolicy", "on_exit_codes", 17),
    ("Row", "JobResult", 4),
    ("Row", "Step", 7),
    ("Row", "QueuedRun", 7),
    ("Row", "RequestRecord", 17),
    ("Row", "Run", 17),
    ("RunParameters", "literal", 18),
    ("RunParameters", "stdin", 18),
    ("RunParameters", "input_directories", 18),
    ("RunParameters", "template", 18),
    ("RunParameters", "env", 18),
    ("RunParameters", "command", 18),
    ("RunRange", "start_indexes", 18),
    ("RunRecord", "env", 18),
    ("RunRecord", "result", 18),
    ("RunRecord", "not_copied", 18),
    ("RunOutcome", "result", 18),
    ("RunOutcome", "not_copied", 18),
    ("RunRow", "Template", 18),
    ("RunRow", "RunId", 18),
    ("RunRow", "Jobless", 18),
    ("RunRow", "CopiedBytes", 18),
    ("RunSpec", "literal", 18),
    ("RunSpec", "stdin", 18),
    ("RunSpec", "input_directories", 18),
    ("RunSpec", "template", 18),
    ("NewRuns", "options", 18),
    ("StoredBatch", "halted", 18),
    ("StoredBatch", "earlier_failures", 18),
    ("StoredBatch", "result_holders", 18),
    ("TurnRequest", "has_expired", 17),
    ("TurnRequest", "change", 18),
    ("Scaling", "on_requests", 6),
    ("SchedulerConfig", "node_limit", 2),
    ("SchedulerConfig", "autoscaling", 8),
    ("SecurityChange", "AddApiToken", 2),
    ("SecurityChange", "RevokeApiToken", 2),
    ("SecurityChange", "SetNodeSite", 17),
    ("SecurityChange", "SetJoinTokenSite", 17),
    ("SecurityChange", "AddMember", 19),
    ("Service", "ingress", 6),
    ("Service", "allow", 8),
    ("Service", "virtual_port", 8),
    ("ServiceInstance", "cluster_address", 8),
    ("ServiceInstance", "keeps_traffic", 10),
    ("SigningKey", "rsa", 2),
    ("Silence", "created_at", 10),
    ("Site", "urgent_versions", 19),
    ("SourceJob", "pending", 19),
    ("TaskData", "vault", 19),
    ("Skip", "DownloadFailed", 11),
    ("Standby", "is_unleased", 17),
    ("Standby", "lacks_witness", 17),
    ("Standby", "shut_down_at", 17),
    ("StandbyReport", "AgentStops", 17),
    ("Standby", "switch", 17),
    ("StandbyNode", "readiness", 17),
    ("StandbyReport::Lease", "followed_index", 17),
    ("Loss", "end", 17),
    ("CopyStatus", "defect", 17),
    ("CopyStatus", "caught_up_for", 17),
    ("CopyStatus", "is_last", 17),
    ("CopyStatus", "since_grant", 17),
    ("CopyStatus", "is_primary_asking", 17),
    ("CopyStatus", "blocked_port", 17),
    ("Task", "follow_image", 8),
    ("SourceSettings", "previews", 14),
    ("SourceSettings", "preview", 14),
    ("TaskGroup", "depends_on", 7),
    ("TaskGroup", "max_running", 7),
    ("TaskGroup", "run_once", 7),
    ("TaskGroup", "any_node", 14),
    ("Token", "sealed_secret", 8),
    ("VariableChange", "Record", 10),
    ("Volume", "adopted_generation", 9),
    ("Volume", "conflict", 9),
    ("Volume", "standby", 14),
    ("Volume", "is_replaceable", 18),
    ("Volume", "site", 18),
    ("Volume", "has_earlier_backups", 19),
    ("ConditionKind", "SiteWaiting", 18),
    ("ProjectChange", "steps_checked_at", 18),
    ("VolumeMove", "into_images", 14),
    ("VolumeMove", "waits_for_nodes", 18),
    ("VolumeMove", "trial", 19),
    ("VolumeOperation", "Failover", 14),
    ("VolumeReport", "Copies", 9),
    ("VolumeReport", "Standby", 14),
    ("VolumeRequest", "create", 7),
    ("VolumeRequest", "capacity", 7),
    ("VolumeRequest", "plugin", 7),
    ("VolumeRequest", "parameters", 7),
    ("SyncFailure", "cause", 18),
    ("VolumeRequest", "backup", 7),
    ("VolumeRequest", "standby", 14),
    ("VolumeWork", "copies", 9),
    ("VolumeWork", "standbys", 14),
    ("WebhookFormat", "Teams", 14),
    ("WebhookFormat", "Telegram", 14),
    ("WebhookFormat", "PagerDuty", 14),
    ("Route", "group", 8),
    ("Route", "is_awake", 14),
    ("Route", "deliveries", 15),
];

pub(crate) static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::new(ADDED));

/// Fields or variants with the levels that they came with.
pub(crate) type Additions = &'static [(&'static str, u32)];

/// [`ADDED`] by type, as a hash table. Every struct and enum that is written or read is looked up, and most have no additions.
pub(crate) struct Schema {
    types: Vec<Type>,
    /// By [`mark`]: the position of a type with this mark, plus one. 0 if there is none.
    marks: [u16; 1 << 10],
}

struct Type {
    owner: &'static str,
    variant: Option<&'static str>,
    additions: Vec<(&'static str, u32)>,
    /// The next type with the same mark, written as in [`Schema::marks`].
    next: u16,
}

impl Schema {
    pub(crate) fn new(added: &[(&'static str, &'static str, u32)]) -> Self {
        let mut schema = Self { types: Vec::new(), marks: [0; 1 << 10] };
        for (owner, name, since) in added {
            let (owner, variant) = owner.split_once("::").map_or((*owner, None), |(owner, variant)| (owner, Some(variant)));
            match schema.types.iter_mut().find(|known| (known.owner, known.variant) == (owner, variant)) {
                Some(known) => known.additions.push((*name, *since)),
                None => {
                    let next = std::mem::replace(&mut schema.marks[mark(owner)], schema.types.len() as u16 + 1);
                    schema.types.push(Type { owner, variant, additions: vec![(*name, *since)], next });
                }
            }
        }
        schema
    }

    /// The additions to a struct (fields), to an enum (variants) or, if `variant` is given, to this variant (fields).
    #[inline(always)]
    pub(crate) fn of(&'static self, owner: &'static str, variant: &'static str) -> Additions {
        if self.marks[mark(owner)] == 0 {
            return &[];
        }
        self.find(owner, variant)
    }

    #[inline(never)]
    fn find(&'static self, owner: &'static str, variant: &'static str) -> Additions {
        // Empty literals are never compared. They point to no memory, and `memcmp` with AVX-512 then takes a hundred nanoseconds.
        let variant = (!variant.is_empty()).then_some(variant);
        let mut next = self.marks[mark(owner)];
        while let Some(known) = next.checked_sub(1).and_then(|position| self.types.get(usize::from(position))) {
            if known.variant == variant && known.owner == owner {
                return &known.additions;
            }
            next = known.next;
        }
        &[]
    }
}

/// A small hash of the name: its length, its first and its last byte.
#[inline(always)]
fn mark(name: &str) -> usize {
    let [first, .., last] = name.as_bytes() else { return 0 };
    (name.len() << 6 ^ usize::from(*first) << 3 ^ usize::from(*last)) % (1 << 10)
}
