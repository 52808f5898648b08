//! The parts of the list of routes that are only for the document, and the types in it.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use crate::api::types::acl::{AclPolicy, AclToken};
pub use crate::api::types::agent::*;
pub use crate::api::types::allocation::*;
pub use crate::api::types::check::CheckResult;
pub use crate::api::types::deployment::*;
pub use crate::api::types::evaluation::{EvalCount, EvalDeleteRequest, Evaluation};
pub use crate::api::types::event::EventBatch;
pub use crate::api::types::explain::JobExplanation;
pub use crate::api::types::files::{FsEntry, LogSearchResponse};
pub use crate::api::types::images::*;
pub use crate::api::types::job::*;
pub use crate::api::types::job_state::{JobState, JobStatusesRequest};
pub use crate::api::types::namespace::*;
pub use crate::api::types::node::*;
pub use crate::api::types::operator::*;
pub use crate::api::types::program::AgentProgram;
pub use crate::api::types::scale::{ScaleRequest, ScaleStatus, ScalingPolicy, ScalingPolicyListStub};
pub use crate::api::types::search::{SearchRequest, SearchResponse};
pub use crate::api::types::search_fuzzy::{FuzzySearchRequest, FuzzySearchResponse};
pub use crate::api::types::service::{ServiceListStub, ServiceRegistration};
pub use crate::api::types::stats::{AllocResourceUsage, HostStats};
pub use crate::api::types::variable::*;
pub use crate::jobspec::json::types::ApiJob;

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
    pub answer: Option<Shape>,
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
