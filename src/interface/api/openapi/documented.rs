//! The parts of the list of routes that are only for the document, and the types in it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::shapes::{AlsoWith, AnyJson, Binary, Either, NoContent, Optional, PlainText, Shape};
pub use pannier_gitops::plan::{ApplyPlanRequest, ApplyPlanResponse};
pub use pannier_jobspec::json::types::ApiJob;
pub use pannier_wire::types::acl::*;
pub use pannier_wire::types::agent::*;
pub use pannier_wire::types::agent_upgrade::{AgentUpgrade, AgentUpgradeChange, AgentUpgradeRequest, AgentUpgrades};
pub use pannier_wire::types::alert::{AlertChannel, AlertChannelRequest, Condition, Silence, SilenceRequest};
pub use pannier_wire::types::allocation::*;
pub use pannier_wire::types::audit::AuditPage;
pub use pannier_wire::types::backup::{BackupStarted, BackupStatus, ClusterBackupRequest, RestoreRequest};
pub use pannier_wire::types::certificate::PrivateRoot;
pub use pannier_wire::types::check::CheckResult;
pub use pannier_wire::types::crossing::NameCrossing;
pub use pannier_wire::types::deployment::*;
pub use pannier_wire::types::evaluation::{EvalCount, EvalDeleteRequest, Evaluation};
pub use pannier_wire::types::event::EventBatch;
pub use pannier_wire::types::explain::JobExplanation;
pub use pannier_wire::types::files::{FsEntry, LogSearchResponse, StreamFrame};
pub use pannier_wire::types::fleet::*;
pub use pannier_wire::types::history::History;
pub use pannier_wire::types::images::*;
pub use pannier_wire::types::ingress::{HostMaintenanceRequest, IngressRoute};
pub use pannier_wire::types::ingress_address::{DnsZoneRequest, FloatingAddressRequest, IngressAddresses};
pub use pannier_wire::types::job::*;
pub use pannier_wire::types::job_result::JobResult;
pub use pannier_wire::types::job_state::{JobState, JobStatusesRequest};
pub use pannier_wire::types::login::*;
pub use pannier_wire::types::logs::{LogCopiesRequest, LogDeletion, LogPage, LogSettings, LogSink, LogSinkRequest};
pub use pannier_wire::types::maintenance::{MaintenanceCancellation, NodeMaintenance};
pub use pannier_wire::types::network::*;
pub use pannier_wire::types::node::*;
pub use pannier_wire::types::operator::*;
pub use pannier_wire::types::program::AgentProgram;
pub use pannier_wire::types::project::{ProjectDefaults, ProjectRelease, ProjectStatus, ReleaseRequest, ReleaseResponse};
pub use pannier_wire::types::quota::QuotaUsage;
pub use pannier_wire::types::rebalance::{Rebalance, RebalanceRequest};
pub use pannier_wire::types::restart::{JobRestart, JobRestartRequest};
pub use pannier_wire::types::restore_plan::RestorePlan;
pub use pannier_wire::types::run::{Batch, BatchRequest, BatchRetryRequest, BatchRetryResponse, Run, RunRequest, StoredInput};
pub use pannier_wire::types::scale::{ScaleRequest, ScaleStatus, ScalingPolicy, ScalingPolicyListStub};
pub use pannier_wire::types::search::{SearchRequest, SearchResponse};
pub use pannier_wire::types::search_fuzzy::{FuzzySearchRequest, FuzzySearchResponse};
pub use pannier_wire::types::service::{ServiceListStub, ServiceRegistration};
pub use pannier_wire::types::site::SiteStatus;
pub use pannier_wire::types::site_replacement::{ReplacementRequest, ReplacementStatus, SiteNodeRequest};
pub use pannier_wire::types::source::{Source, SourceRequest};
pub use pannier_wire::types::standby::FailoverRequest;
pub use pannier_wire::types::stats::{AllocResourceUsage, HostStats, NodeDisk};
pub use pannier_wire::types::variable::*;
pub use pannier_wire::types::volume::{HostVolume, HostVolumeClaim, HostVolumeMessage};
pub use pannier_wire::types::volume_copy::{AdoptRequest, AdoptResponse, VolumeCopy};
pub use pannier_wire::types::volume_move::{VolumeMove, VolumeMoveRequest};

/// Public keys of workload identities (RFC 7517).
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JsonWebKeySet {
    pub keys: Vec<JsonWebKey>,
}

/// A public key. Numbers are in base64url.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JsonWebKey {
    pub r#use: String,
    pub kty: String,
    pub kid: String,
    pub alg: String,
    /// Curve and key of Ed25519.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub crv: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub x: String,
    /// Modulus and exponent of RSA.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub n: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub e: String,
}

#[derive(Clone, Copy)]
pub struct Documented {
    /// The module that lists the route.
    pub module: &'static str,
    pub body: Option<Shape>,
    pub response: Option<Shape>,
}
