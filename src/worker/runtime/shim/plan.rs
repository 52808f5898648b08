//! `plan.json`: the launch plan, and the values that the agent resolved for it.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::cgroup::CgroupPaths;
use crate::launch::{LaunchPlan, LogPlan};

pub const PLAN_FILE: &str = "plan.json";

/// The complete input of a shim, including one that adopts the task later.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShimPlan {
    pub launch: LaunchPlan,
    /// The task's cgroup, created by the agent. `None`: the task runs without one.
    pub cgroup: Option<CgroupPaths>,
    /// `None`: the agent's user.
    pub credentials: Option<Credentials>,
    /// The task's limit on open files, if it differs from the agent's; see [`pannier_util::open_files`].
    #[serde(default)]
    pub open_files: Option<u64>,
}

/// A user as numbers. The agent resolves the name, so that the shim loads no name service modules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
}

/// Reads only this part of the plan in a run directory, which is much faster than the whole.
pub fn logs_of(run_dir: &Path) -> Option<LogPlan> {
    #[derive(Deserialize)]
    struct Plan {
        launch: Launch,
    }
    #[derive(Deserialize)]
    struct Launch {
        logs: LogPlan,
    }
    Some(super::record::read::<Plan>(run_dir, PLAN_FILE).ok()??.launch.logs)
}
