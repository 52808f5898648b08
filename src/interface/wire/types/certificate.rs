//! Certificates of the ingress.

use serde::{Deserialize, Serialize};

/// The response of `GET /v1/ingress/root`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PrivateRoot {
    /// In PEM.
    pub certificate: String,
}
