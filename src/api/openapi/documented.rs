//! The parts of the list of routes that are only for the document, and the types in it.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use crate::types::acl::*;
pub use crate::types::agent::*;
pub use crate::types::alert::{AlertChannel, AlertChannelRequest, Condition, Silence, SilenceRequest};
pub use crate::types::allocation::*;
pub use crate::types::audit::AuditPage;
pub use crate::types::backup::{BackupStarted, BackupStatus, ClusterBackupRequest, RestoreRequest};
pub use crate::types::certificate::PrivateRoot;
pub use crate::types::check::CheckResult;
pub use crate::types::deployment::*;
pub use crate::types::evaluation::{EvalCount, EvalDeleteRequest, Evaluation};
pub use crate::types::event::EventBatch;
pub use crate::types::explain::JobExplanation;
pub use crate::types::files::{FsEntry, LogSearchResponse};
pub use crate::types::history::History;
pub use crate::types::images::*;
pub use crate::types::ingress::IngressRoute;
pub use crate::types::job::*;
pub use crate::types::job_result::JobResult;
pub use crate::types::job_state::{JobState, JobStatusesRequest};
pub use crate::types::login::*;
pub use crate::types::network::*;
pub use crate::types::node::*;
pub use crate::types::operator::*;
pub use crate::types::program::AgentProgram;
pub use crate::types::quota::QuotaUsage;
pub use crate::types::rebalance::{Rebalance, RebalanceRequest};
pub use crate::types::restore_plan::RestorePlan;
pub use crate::types::scale::{ScaleRequest, ScaleStatus, ScalingPolicy, ScalingPolicyListStub};
pub use crate::types::search::{SearchRequest, SearchResponse};
pub use crate::types::search_fuzzy::{FuzzySearchRequest, FuzzySearchResponse};
pub use crate::types::service::{ServiceListStub, ServiceRegistration};
pub use crate::types::source::{Source, SourceRequest};
pub use crate::types::stats::{AllocResourceUsage, HostStats};
pub use crate::types::variable::*;
pub use crate::types::volume::{HostVolume, HostVolumeClaim, HostVolumeMessage};
pub use crate::types::volume_copy::{AdoptRequest, AdoptResponse, VolumeCopy};
pub use crate::types::volume_move::{VolumeMove, VolumeMoveRequest};
pub use pannier_gitops::plan::{ApplyPlanRequest, ApplyPlanResponse};
pub use pannier_jobspec::json::types::ApiJob;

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
    pub body: Option<Shape>,
    /// Type of the response, if it is a single JSON document.
    pub response: Option<Shape>,
}

/// A type of a body.
#[derive(Clone, Copy)]
pub struct Shape {
    pub schema: fn(&mut SchemaGenerator) -> Schema,
    /// Deserializes a value as this type and serializes it again.
    pub again: fn(Value) -> serde_json::Result<Value>,
}

impl Shape {
    pub const fn of<T: JsonSchema + Serialize + DeserializeOwned>() -> Self {
        Self {
            schema: |generator| generator.subschema_for::<T>(),
            again: |value| serde_json::from_value::<T>(value).and_then(serde_json::to_value),
        }
    }
}
