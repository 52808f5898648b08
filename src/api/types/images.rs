//! Container images of a node. Nomad does not have these types: it leaves images to docker.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeImage {
    /// Digest of its configuration, as `docker images` shows it.
    #[serde(rename = "ID")]
    pub id: String,
    /// Full names, such as `docker.io/library/redis:7`.
    pub names: Vec<String>,
    pub layers: usize,
    /// Whether a task of the node runs it.
    pub in_use: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImagePullRequest {
    pub image: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageImportRequest {
    /// Absolute, on the node.
    pub path: String,
    /// For an archive with one image; empty: as the archive says.
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImagePruneResponse {
    pub images: usize,
    pub layers: usize,
}
