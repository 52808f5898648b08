//! The steps of a job that uses `depends_on`, `max_running` or `run_once`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::status::StepState;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Step {
    pub group: String,
    pub state: StepState,
    /// Whether it makes the job fail. A step that waited for a failure that did not happen is skipped, and is no failure.
    pub is_failure: bool,
    /// What it waits for, or why it has failed or was skipped. The group's name is the subject of this sentence.
    pub reason: String,
    pub depends_on: Vec<StepDependency>,
    /// `false` for a group of a service job that keeps running.
    pub runs_to_end: bool,
    pub count: u32,
    /// Instances that are placed and have not ended.
    pub running: u32,
    pub succeeded: u32,
    pub failed: u32,
    /// In nanoseconds since 1970; 0 if no instance has started.
    pub started_at: i64,
    /// In nanoseconds since 1970; 0 if it has not ended.
    pub finished_at: i64,
    /// What its instances wrote to `$PANNIER_OUTPUT`. Everybody who may read the job sees it.
    pub outputs: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StepDependency {
    pub group: String,
    /// Empty for a group of the same job.
    pub job: String,
    /// `started`, `healthy`, `succeeded`, `failed` or `ended`.
    pub condition: String,
    pub is_met: bool,
}
