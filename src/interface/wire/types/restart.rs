//! `/v1/job/:id/restart`: the restarts that the leader carries out. Nomad has none.

use serde::{Deserialize, Serialize};

use super::null_as_default;
use super::status::{RestartCause, RestartPhase, RestartStatus, RestartWaitKind};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobRestartRequest {
    /// Empty: all groups.
    #[serde(deserialize_with = "null_as_default")]
    pub groups: Vec<String>,
    /// Empty: all running tasks.
    #[serde(deserialize_with = "null_as_default")]
    pub tasks: Vec<String>,
    /// Tasks that have ended run again, too.
    pub all_tasks: bool,
    /// Other allocations replace the instances.
    pub reschedule: bool,
    pub no_shutdown_delay: bool,
    /// The number of instances that restart at a time. The default is 1.
    pub batch_size: u32,
    /// A share from 1 to 100, instead of `BatchSize`.
    pub batch_percent: u8,
    /// The pause between two batches, in nanoseconds.
    #[serde(deserialize_with = "super::duration::nanoseconds")]
    pub batch_wait: i64,
    /// Each further batch waits for a request to continue.
    pub confirm_batches: bool,
    /// All instances restart at once, despite failures, holds, stages and windows.
    pub force: bool,
    /// The groups restart in the order of `Groups`. A group's only instance ignores holds, stages and windows, and only has to start.
    pub in_order: bool,
    /// The seconds until the tasks are killed; by default their `kill_timeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<u32>,
    /// The ids of the nodes whose instances restart, despite holds, stages and windows. Empty: all nodes.
    #[serde(deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct JobRestart {
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub cause: RestartCause,
    pub status: RestartStatus,
    pub reschedule: bool,
    /// Empty if the cause is a template.
    pub instances: Vec<RestartedInstance>,
    /// Null while the restart only waits for instances that are starting, and after its end.
    pub wait: Option<RestartWait>,
    /// Unix time in nanoseconds. It tells a restart from a later one.
    pub start_time: i64,
    pub modify_time: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RestartedInstance {
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    pub task_group: String,
    pub index: u32,
    pub phase: RestartPhase,
}

/// Why a restart does not go on.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RestartWait {
    pub kind: RestartWaitKind,
    /// It continues a sentence that begins with "The restart".
    pub message: String,
    /// The allocation that has failed. Empty for the other kinds.
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
}

impl JobRestart {
    pub fn is_running(&self) -> bool {
        self.status == RestartStatus::Running
    }

    pub fn count(&self, phase: &RestartPhase) -> usize {
        self.instances.iter().filter(|instance| instance.phase == *phase).count()
    }

    /// The state of the restart in whole sentences, for commands and pages.
    pub fn summary(&self) -> String {
        let state = match (&self.status, &self.wait) {
            (RestartStatus::Complete, _) => "is complete",
            (RestartStatus::Cancelled, _) => "was cancelled",
            (_, Some(wait)) => wait.message.as_str(),
            (_, None) => "is in progress",
        };
        if self.cause == RestartCause::Template {
            return format!("The restart for a changed template {state}.");
        }
        let failed = match self.count(&RestartPhase::Failed) {
            0 => String::new(),
            count => format!(", and {count} failed"),
        };
        // Nobody follows the last batch of a cancelled restart.
        let unobserved = match self.count(&RestartPhase::Restarting) {
            count @ 1.. if self.status == RestartStatus::Cancelled => format!(" The restart of {count} more had already begun."),
            _ => String::new(),
        };
        format!(
            "The restart {state}. {} of {} instances have been restarted{failed}.{unobserved}",
            self.count(&RestartPhase::Done),
            self.instances.len()
        )
    }

    /// What a request to continue does now, as the rest of a sentence. `None` if such a request does not end the wait.
    pub fn effect_of_continuing(&self) -> Option<&'static str> {
        match self.wait.as_ref()?.kind {
            RestartWaitKind::Failure => Some("goes on despite this failure"),
            RestartWaitKind::Approval | RestartWaitKind::Observation | RestartWaitKind::Pilot => Some("starts the next stage"),
            RestartWaitKind::Window => Some("passes over the windows"),
            RestartWaitKind::Confirmation => Some("starts the next batch"),
            RestartWaitKind::Vacancy | RestartWaitKind::Hold | RestartWaitKind::Node | RestartWaitKind::Other(_) => None,
        }
    }

    pub fn has_halted(&self) -> bool {
        self.wait.as_ref().is_some_and(|wait| wait.kind == RestartWaitKind::Failure)
    }
}
