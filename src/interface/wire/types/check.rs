//! The results of an allocation's health checks.

use serde::{Deserialize, Serialize};

use super::null_as_default;
use super::status::{CheckMode, CheckStatus, Health};

/// One value of `GET /v1/client/allocation/:id/checks`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckResult {
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    /// `healthiness`, or `readiness` where no deployment waits for it.
    pub mode: CheckMode,
    /// `success`, `failure` or `pending`.
    pub status: CheckStatus,
    /// The same in the words of the service registry: `passing`, `warning`, `critical` or `pending`. Nomad has no such field.
    pub health: Health,
    /// Of an HTTP answer.
    #[serde(skip_serializing_if = "is_zero")]
    pub status_code: u16,
    /// At most 3 KiB.
    #[serde(deserialize_with = "null_as_default")]
    pub output: String,
    /// Unix seconds of the latest look.
    pub timestamp: i64,
    /// The allocation's name, `job.group[0]`.
    #[serde(deserialize_with = "null_as_default")]
    pub group: String,
    /// Empty for a service of the group.
    #[serde(deserialize_with = "null_as_default")]
    pub task: String,
    /// Empty for the health check of a task's image.
    #[serde(deserialize_with = "null_as_default")]
    pub service: String,
    #[serde(deserialize_with = "null_as_default")]
    pub check: String,
}

fn is_zero(code: &u16) -> bool {
    *code == 0
}
