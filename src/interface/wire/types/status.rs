//! The fields whose JSON is one of a few words. A newer server can send other words, which are kept as they are.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use pannier_model::job_report::JobHealth;

/// Declares an enum with the word for each variant. `from Type` adds a conversion from an enum that has the same variants.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident from $source:ty { $($variant:ident = $word:literal),+ $(,)? }) => {
        words! { $(#[$doc])* $name { $($variant = $word),+ } }

        impl From<$source> for $name {
            fn from(source: $source) -> Self {
                type Source = $source;
                match source {
                    $(Source::$variant => Self::$variant,)+
                }
            }
        }
    };
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $word:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq)]
        pub enum $name {
            $($variant,)+
            /// A word that this build does not know. It is empty if the field is missing.
            Other(String),
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    _ => Self::Other(word.to_owned()),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                self.as_str()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        /// The word in quotes, as messages show it.
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Ok(Option::<String>::deserialize(deserializer)?.as_deref().map(Self::from).unwrap_or_default())
            }
        }

        /// The schema lists no words, so that generated clients accept new ones, too.
        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                String::schema_name()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                String::json_schema(generator)
            }
        }
    };
}

words! {
    JobType from pannier_model::JobType { Service = "service", Batch = "batch", System = "system", SysBatch = "sysbatch" }
}

words! {
    RunStatus from pannier_model::run::RunStatus {
        Queued = "queued", Running = "running", Succeeded = "succeeded", Failed = "failed", Cancelled = "cancelled",
    }
}

words! {
    RunCause {
        ExitCode = "exit-code", Signal = "signal", TimedOut = "timed-out", OutOfMemory = "out-of-memory", StartFailed = "start-failed",
        NodeLost = "node-lost", DependencyFailed = "dependency-failed", Cancelled = "cancelled", Unclassified = "other",
    }
}

words! {
    JobStatus from pannier_model::JobStatus { Pending = "pending", Running = "running", Dead = "dead" }
}

words! {
    /// The condition of a job in one word.
    ConditionStatus {
        Stopped = "stopped",
        Template = "template",
        Failed = "failed",
        Restarting = "restarting",
        Unplaced = "unplaced",
        Unhealthy = "unhealthy",
        Starting = "starting",
        Running = "running",
        Complete = "complete",
        Asleep = "asleep",
        Waiting = "waiting",
    }
}

impl From<JobHealth> for ConditionStatus {
    fn from(health: JobHealth) -> Self {
        health.name().into()
    }
}

words! {
    ProblemKind {
        Deployment = "deployment",
        Failed = "failed",
        Restarting = "restarting",
        Unplaced = "unplaced",
        Unhealthy = "unhealthy",
        Disconnected = "disconnected",
        Starting = "starting",
    }
}

words! {
    /// The status of an allocation as its node reports it.
    ClientStatus from pannier_model::AllocClientStatus {
        Pending = "pending",
        Running = "running",
        Complete = "complete",
        Failed = "failed",
        Lost = "lost",
        Unknown = "unknown",
    }
}

words! {
    /// The status that the servers want an allocation to have.
    DesiredStatus from pannier_model::AllocDesiredStatus { Run = "run", Stop = "stop", Evict = "evict" }
}

words! {
    TaskRunState from pannier_model::TaskRunState { Pending = "pending", Running = "running", Dead = "dead" }
}

words! {
    EvalStatus from pannier_model::EvalStatus {
        Pending = "pending",
        Blocked = "blocked",
        Complete = "complete",
        Failed = "failed",
        Canceled = "canceled",
    }
}

words! {
    EvalTrigger from pannier_model::EvalTrigger {
        JobRegister = "job-register",
        JobDeregister = "job-deregister",
        PeriodicJob = "periodic-job",
        NodeDrain = "node-drain",
        NodeUpdate = "node-update",
        AllocStop = "alloc-stop",
        Scheduled = "scheduled",
        RollingUpdate = "rolling-update",
        DeploymentWatcher = "deployment-watcher",
        FailedFollowUp = "failed-follow-up",
        AllocFailure = "alloc-failure",
        QueuedAllocs = "queued-allocs",
        Preemption = "preemption",
        JobScaling = "job-scaling",
        MaxDisconnectTimeout = "max-disconnect-timeout",
        Reconnect = "reconnect",
        AllocReschedule = "alloc-reschedule",
        VolumeUpdate = "volume-update",
        Step = "step",
    }
}

words! {
    StepState from pannier_model::workflow::StepState {
        Waiting = "waiting",
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        Skipped = "skipped",
    }
}

words! {
    DeploymentStatus from pannier_model::DeploymentStatus {
        Running = "running",
        Paused = "paused",
        Failed = "failed",
        Successful = "successful",
        Cancelled = "cancelled",
    }
}

words! {
    NodeStatus from pannier_model::NodeStatus {
        Initializing = "initializing",
        Ready = "ready",
        Down = "down",
        Disconnected = "disconnected",
    }
}

words! {
    Eligibility from pannier_model::Eligibility { Eligible = "eligible", Ineligible = "ineligible" }
}

words! {
    DrainStatus { Draining = "draining", Complete = "complete", Canceled = "canceled" }
}

words! {
    /// Whether a server responds.
    MemberStatus { Alive = "alive", Failed = "failed" }
}

words! {
    CheckStatus { Success = "success", Failure = "failure", Pending = "pending" }
}

words! {
    /// Deployments do not wait for checks of the mode `readiness`.
    CheckMode { Healthiness = "healthiness", Readiness = "readiness" }
}

words! {
    /// The status of a check or a service in Consul's terms.
    Health from pannier_model::endpoint::ServiceStatus {
        Passing = "passing",
        Warning = "warning",
        Pending = "pending",
        Critical = "critical",
    }
}

words! {
    /// An active key encrypts, an inactive one only decrypts.
    KeyState { Active = "active", Inactive = "inactive" }
}

words! {
    /// What has happened to a part of a job between two versions.
    DiffType { None = "None", Added = "Added", Deleted = "Deleted", Edited = "Edited" }
}

words! {
    AgentUpgradeStatus { Running = "running", Complete = "complete", Failed = "failed" }
}

words! {
    /// `waiting`: for its stage, or for other nodes.
    NodeUpgradeStatus {
        Waiting = "waiting", WaitingForWindow = "waiting-for-window", Held = "held", Away = "away", Downloading = "downloading",
        Restarting = "restarting", Upgraded = "upgraded", Failed = "failed", Skipped = "skipped",
    }
}

words! {
    /// `planned`: the result of a dry run.
    RebalanceStatus { Planned = "planned", Running = "running", Complete = "complete", Failed = "failed", Cancelled = "cancelled" }
}

words! {
    MoveStatus { Waiting = "waiting", Moving = "moving", Done = "done", Skipped = "skipped", Failed = "failed" }
}

words! {
    RestartCause from pannier_model::restart::Cause { Request = "request", Template = "template" }
}

words! {
    /// A restart that has halted at a failure is still `running`.
    RestartStatus from pannier_model::restart::RestartStatus { Running = "running", Complete = "complete", Cancelled = "cancelled" }
}

words! {
    RestartPhase { Waiting = "waiting", Restarting = "restarting", Done = "done", Skipped = "skipped", Failed = "failed" }
}

words! {
    RestartWaitKind {
        Failure = "failure", Vacancy = "vacancy", Approval = "approval", Observation = "observation", Pilot = "pilot", Window = "window",
        Hold = "hold", Node = "node", Confirmation = "confirmation",
    }
}

impl JobType {
    pub fn is_batch(&self) -> bool {
        matches!(self, Self::Batch | Self::SysBatch)
    }
}

impl ClientStatus {
    /// Whether the allocation has ended.
    pub fn is_terminal(&self) -> bool {
        matches!(self, Self::Complete | Self::Failed | Self::Lost)
    }
}

impl DeploymentStatus {
    pub fn is_terminal(&self) -> bool {
        matches!(self, Self::Successful | Self::Failed | Self::Cancelled)
    }
}

words! {
    ReleaseStatus from pannier_model::project_release::ReleasePhase {
        RollingOut = "rolling-out",
        Observing = "observing",
        GoingBack = "going-back",
        Succeeded = "succeeded",
        Superseded = "superseded",
        Abandoned = "abandoned",
        RolledBack = "rolled-back",
        Failed = "failed",
    }
}

impl ReleaseStatus {
    pub fn is_open(&self) -> bool {
        matches!(self, Self::RollingOut | Self::Observing | Self::GoingBack)
    }
}

words! {
    ReleaseCause {
        Files = "files",
        Values = "values",
        Scale = "scale",
        Start = "start",
        Removal = "removal",
        Rollback = "rollback",
        Image = "image",
        Adoption = "adoption",
    }
}

words! {
    NewProject {
        KeepsTrying = "keeps-trying",
        StopsUnlessStarted = "stops-unless-started",
        StopsUnlessHealthy = "stops-unless-healthy",
    }
}

words! {
    Recreation {
        IfChanged = "if-changed",
        Never = "never",
        Named = "named",
        All = "all",
    }
}

words! {
    ServiceAction {
        Added = "added",
        Replaced = "replaced",
        Updated = "updated",
        Scaled = "scaled",
        Started = "started",
        Repeated = "repeated",
        Removed = "removed",
    }
}

words! {
    FailureCode {
        Ended = "ended",
        Exited = "exited",
        CannotStart = "cannot-start",
        Crashes = "crashes",
        Unhealthy = "unhealthy",
        BrokenRoute = "broken-route",
        Overdue = "overdue",
        Deployment = "deployment",
        Unplaced = "unplaced",
        Cancelled = "cancelled",
        Refused = "refused",
    }
}

words! {
    NoteCode {
        TakenOver = "taken-over",
        Orphans = "orphans",
        Retry = "retry",
        StaysStopped = "stays-stopped",
        ValueInFiles = "value-in-files",
        ValuesGoBack = "values-go-back",
        StepUndone = "step-undone",
        Waits = "waits",
        StepFinished = "step-finished",
        StopsFirst = "stops-first",
        Network = "network",
    }
}

words! {
    RefusalCode {
        Volume = "volume",
        Ports = "ports",
        AlreadyBack = "already-back",
        DirectoryInUse = "directory-in-use",
        Denied = "denied",
        Unplaced = "unplaced",
        Invalid = "invalid",
    }
}

words! {
    /// Whether a standby can take over now.
    StandbyReadiness from pannier_model::standby::Readiness {
        Unknown = "unknown",
        Ready = "ready",
        NoAnswer = "no-answer",
        NoCopy = "no-copy",
        Behind = "behind",
        Damaged = "damaged",
        NoRoom = "no-room",
        NotEligible = "not-eligible",
        CannotRunJobs = "cannot-run-jobs",
        LacksImages = "lacks-images",
    }
}

words! {
    /// How far the switch of a volume to its standby has come.
    SwitchPhase from pannier_model::standby::SwitchPhase {
        CatchingUp = "catching-up",
        Stopping = "stopping",
        Starting = "starting",
        Returning = "returning",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_is_decoded_and_written_back_unchanged() {
        for (json, status, written) in [
            (r#""lost""#, ClientStatus::Lost, r#""lost""#),
            (r#""paused""#, ClientStatus::Other("paused".to_owned()), r#""paused""#),
            ("null", ClientStatus::default(), r#""""#),
        ] {
            assert_eq!(serde_json::from_str::<ClientStatus>(json).unwrap(), status);
            assert_eq!([serde_json::to_string(&status).unwrap(), format!("{status:?}")], [written; 2]);
        }
    }
}
