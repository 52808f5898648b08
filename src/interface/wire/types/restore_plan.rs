//! What the restore of a snapshot would change.

use serde::{Deserialize, Serialize};

/// Names outside of the default namespace are followed by their namespace in parentheses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RestorePlan {
    /// The snapshot lacks them, or has them stopped.
    pub stopped_jobs: Vec<String>,
    /// The snapshot has another version of them, or lacks some of their instances.
    pub replaced_jobs: Vec<String>,
    pub started_jobs: Vec<String>,
    /// The snapshot does not name their newest data. It stays, and their jobs wait until it is adopted.
    pub volumes_to_adopt: Vec<String>,
    /// Instances whose sticky disk is on another node than in the snapshot. It stays there, and they may start without it.
    pub displaced_disks: Vec<String>,
    /// The snapshot lacks them, or has other values.
    pub changed_variables: Vec<String>,
}
