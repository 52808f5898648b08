//! `/v1/audit` (pannier's own). A line of the audit log's files has the same form as a record here.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::actor::Actor;

/// A change, a read of a secret, or a denied request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditRecord {
    /// When the response began. RFC 3339.
    pub time: String,
    /// The agent that has written the record.
    pub agent: String,
    /// The node that has received the request, if it came to one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// `api`, `web`, `root-socket`, `task-socket` or `source`.
    pub via: String,
    pub caller: Actor,
    /// The client's IP address. A server's own sockets have none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// The method and the route, such as `PUT /v1/job/{id}/scale`.
    pub operation: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name or id in the path, or else in the body.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    /// The job that the object is, or belongs to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// Further names from the request, and the accessor of a token that it has issued.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, String>,
    pub result: AuditResult,
    /// The status of the response; 0 if there was none.
    pub status: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub missing_capability: String,
}

impl AuditRecord {
    /// Where the request came from, such as `192.0.2.7 (web)` or `root-socket on n1`.
    pub fn origin(&self) -> String {
        let client = match (self.source.as_str(), self.via.as_str()) {
            (source, "api") => source.to_owned(),
            (source, "web") => format!("{source} (web)"),
            (_, socket) => socket.to_owned(),
        };
        if self.node.is_empty() { client } else { format!("{client} on {}", self.node) }
    }

    /// The object with its job and the details.
    pub fn subject(&self) -> String {
        let job = (!self.job.is_empty() && self.job != self.object).then(|| format!("job={}", self.job));
        let details = self
            .details
            .iter()
            .filter(|(name, value)| *value != "false" && (*name != "token" || **value != self.object))
            .map(|(name, value)| format!("{name}={value}"));
        Some(self.object.clone()).filter(|object| !object.is_empty()).into_iter().chain(job).chain(details).collect::<Vec<_>>().join(" ")
    }

    /// The result, with the status of a failure.
    pub fn outcome(&self) -> String {
        match (self.result, self.status) {
            (AuditResult::Ok | AuditResult::Denied, _) | (_, 0) => self.result.name().to_owned(),
            (result, status) => format!("{} ({status})", result.name()),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum AuditResult {
    Ok,
    Denied,
    Failed,
    /// The client has left before the response, or the cluster did not answer in time. The change may have been made.
    #[default]
    #[serde(other)]
    Unknown,
}

impl AuditResult {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// The matching records of all servers that have answered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditPage {
    /// The newest first.
    pub records: Vec<AuditRecord>,
    /// The `next_token` for older records; empty on the last page.
    pub next_token: String,
    /// The servers whose records are missing or incomplete.
    pub gaps: Vec<AuditGap>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditGap {
    pub server: String,
    pub reason: String,
}
