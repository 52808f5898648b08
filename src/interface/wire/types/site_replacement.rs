//! The replacement of a site's box.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/site/:name/replacement`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplacementRequest {
    /// Empty: the only node with the site's data, or the only such node that is not ready.
    #[serde(rename = "OldNodeID")]
    pub old_node_id: String,
    /// Empty: the only node that waits, or else the next one that joins with an assignment to the site.
    #[serde(rename = "NewNodeID")]
    pub new_node_id: String,
    /// Returns the plan, and changes nothing.
    pub dry_run: bool,
    /// Allows the source `backup`, which lacks what was written since.
    pub accept_backups: bool,
    /// Allows the source `none`.
    pub accept_empty: bool,
    /// Allows the deletion of the new node's own volumes of the same names. They can be recovered for a day.
    pub accept_deletion: bool,
}

/// A planned replacement, or what is left of the one in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplacementStatus {
    pub site: String,
    /// `null`: no replacement is in progress.
    pub plan: Option<ReplacementPlan>,
    /// Why it does not advance. The leader keeps trying.
    pub problem: String,
    /// The nodes of the site that are retired.
    #[serde(rename = "RetiredNodeIDs")]
    pub retired_node_ids: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplacementPlan {
    pub old: ReplacementBox,
    /// `null`: the next node that joins with an assignment to the site.
    pub new: Option<ReplacementBox>,
    /// `false` if the old node is assigned to another site by now, and goes on working there.
    pub retires_old: bool,
    /// The site's volumes that are on the old node.
    pub volumes: Vec<ReplacedVolume>,
    /// The names of the new node's own volumes that are deleted.
    pub deleted_volumes: Vec<String>,
    /// The other volumes of a node that is retired. They stay there.
    pub staying_volumes: Vec<StayingVolume>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StayingVolume {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplacementBox {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub ready: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplacedVolume {
    #[serde(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub name: String,
    pub source: ReplacementSource,
    /// Of the newest backup, in Unix nanoseconds; 0 for the other sources.
    pub backup_time: i64,
    /// Of the move or restore that runs.
    pub done_bytes: u64,
    /// 0 while it is not known.
    pub total_bytes: u64,
}

/// Where the new node gets the data of a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ReplacementSource {
    OldBox,
    Backup,
    #[default]
    None,
}

/// The body of `PUT /v1/site/:name/node/:id`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SiteNodeRequest {
    /// The site becomes the owner of the volumes that the node has from another site.
    pub with_data: bool,
}
