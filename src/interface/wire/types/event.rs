//! The event stream.

use serde::{Deserialize, Serialize};

use super::allocation::Allocation;
use super::deployment::Deployment;
use super::job_fields::JobFields;
use super::node::Node;
use super::null_as_default;

/// One line of `GET /v1/event/stream`. An empty one is a heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct EventBatch {
    #[serde(skip_serializing_if = "is_zero")]
    pub index: u64,
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Event>,
}

/// One change of the cluster's state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Event {
    #[serde(deserialize_with = "null_as_default")]
    pub topic: String,
    #[serde(deserialize_with = "null_as_default")]
    pub r#type: String,
    #[serde(deserialize_with = "null_as_default")]
    pub key: String,
    #[serde(deserialize_with = "null_as_default")]
    pub namespace: String,
    #[serde(deserialize_with = "null_as_default")]
    pub filter_keys: Vec<String>,
    pub index: u64,
    /// The object after the change, under the name of its kind.
    pub payload: serde_json::Value,
}

/// [`Event::payload`] as a client reads it. Only the field of the event's topic is set.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EventPayload {
    pub job: Option<JobFields>,
    pub deployment: Option<Deployment>,
    pub allocation: Option<Allocation>,
    pub node: Option<Node>,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}
