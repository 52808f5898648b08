//! Container images of a node, and pushed images. Nomad does not have these types: it leaves images to docker.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    /// IDs of the allocations whose containers run it. With a `pull_policy`, stopped containers count too.
    pub allocations: Vec<String>,
    /// Only for a private image: the namespaces that may use it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<Vec<String>>,
}

/// Tells a namespace from an earlier one of the same name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageNamespace {
    /// 0 for the default namespace, and for an unknown one.
    pub create_index: u64,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Image"])))]
pub struct ImagePullRequest {
    pub image: String,
    /// They are tried before the node's credentials.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    /// The namespace whose login this is. Without one, all namespaces may use the image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The registry is not asked if a pull with a maximum age has asked it within this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Image"])))]
pub struct ImageDigestRequest {
    pub image: String,
    /// Empty: the node's credentials.
    pub username: String,
    pub password: String,
    pub auth_soft_fail: bool,
    /// If it is set, the node's own image for this namespace counts: an imported one has no digest, and a pulled one stands in for a
    /// registry that does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageDigest {
    pub digest: String,
    /// Why the registry has not told the digest.
    pub error: String,
}

/// Where a node gives layers to the other nodes of its site.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ImageContact {
    /// IP address and port.
    pub address: String,
    /// The identity in its certificate.
    pub member: String,
}

/// A tag that a job follows: an item of the job's `ImageTags`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct FollowedTag {
    pub image: String,
    /// The digest in this version of the job.
    pub digest: String,
    pub registry_digest: String,
    /// `current`, `pending`, `available`, `reverted` or `unknown`.
    pub status: String,
    /// Why the last check has failed.
    pub error: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Path"])))]
pub struct ImageImportRequest {
    /// Absolute, on the node.
    pub path: String,
    /// For an archive with one image; empty: as the archive says.
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImagePruneResponse {
    pub images: usize,
    pub layers: usize,
}

/// An image that was pushed to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PushedImage {
    pub namespace: String,
    /// Digest of its configuration.
    #[serde(rename = "ID")]
    pub id: String,
    /// Without any, the image is kept only for the jobs that name it.
    pub names: Vec<String>,
    pub platform: String,
    /// Compressed bytes.
    pub size: u64,
    pub copies: Vec<ImageCopy>,
    /// The number of copies that the cluster aims at with its present nodes.
    pub wanted_copies: usize,
    /// The jobs that name it in any of their versions.
    pub jobs: Vec<String>,
    pub push_time: i64,
    pub modify_index: u64,
}

/// A node's copy of a pushed image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageCopy {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    pub status: ImageCopyStatus,
    pub error: String,
    /// Compressed bytes; only in the response of a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ImageCopyStatus {
    #[default]
    Copying,
    Complete,
    Failed,
    /// The node is not ready.
    Unavailable,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["ID", "Names"])))]
pub struct ImagePushRequest {
    /// Digest of its configuration.
    #[serde(rename = "ID")]
    pub id: String,
    pub names: Vec<String>,
    /// Such as `linux/amd64`.
    pub platform: String,
    /// Digests of the uncompressed layers.
    pub layers: Vec<String>,
    /// Accept the image although no node has its processor.
    pub any_platform: bool,
    /// The node that has received the image.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// It was built for a service of a Compose project. A rollback that undoes it then also takes its name back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub built: bool,
    /// The nodes that had no space for the image. Another one is chosen.
    #[serde(rename = "RefusedNodeIDs", skip_serializing_if = "Vec::is_empty")]
    pub refused_node_ids: Vec<String>,
}
