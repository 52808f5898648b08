//! Moves a process into the sandbox of a task, according to the plan and the user that the agent resolved.

use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use super::pidfd::Pidfd;
use super::plan::ShimPlan;
use crate::cgroup::CgroupPaths;
use crate::launch::ProcessPlan;
use pannier_isolation::IsolationPlan;
use pannier_isolation::error::IsolationError;
use pannier_isolation::plan::{MountPlan, RootPlan};
use pannier_isolation::sandbox::{Program, Sandbox};
use pannier_isolation::user::User;

pub(super) const CGROUPS: &str = "/sys/fs/cgroup";

/// Creates the sandbox of a task and moves the shim into it.
pub(super) fn enter(plan: &ShimPlan, process: &ProcessPlan, isolation: &IsolationPlan) -> Result<Sandbox, IsolationError> {
    let mut isolation = isolation.clone();
    if let Some(paths) = &plan.cgroup {
        isolation.mounts.splice(0..0, cgroup_mounts(paths, !isolation.privileged));
    }
    Sandbox::enter(&isolation, &program(plan, process, &isolation))
}

/// Moves this process into the sandbox of a running task.
pub(super) fn join(plan: &ShimPlan, process: &ProcessPlan, isolation: &IsolationPlan, task: &Pidfd) -> Result<Sandbox, IsolationError> {
    Sandbox::join(isolation, task.as_fd(), &program(plan, process, isolation))
}

pub(super) fn program<'a>(plan: &ShimPlan, process: &'a ProcessPlan, isolation: &IsolationPlan) -> Program<'a> {
    let resolved = plan.credentials.as_ref();
    let user = resolved.map(|user| User { uid: user.uid, gid: user.gid, groups: user.groups.clone(), home: None });
    let user = match isolation.root {
        RootPlan::Layers { .. } => None,
        // This process is root already, so no change of user is needed.
        RootPlan::Host { .. } => Some(user.unwrap_or_else(|| User { groups: vec![0], ..User::default() })),
    };
    Program {
        name: process.argv.first().map_or("", String::as_str),
        path: process.env.get("PATH").map(String::as_str),
        work_dir: &process.work_dir,
        user,
        user_name: &process.user,
    }
}

/// Mounts the task's own cgroups where programs look for their limits.
fn cgroup_mounts(paths: &CgroupPaths, read_only: bool) -> Vec<MountPlan> {
    let bind = |source: &PathBuf, name: &str| MountPlan::bind(source, Path::new(CGROUPS).join(name), read_only);
    if paths.v1.is_empty() {
        return paths.v2.iter().map(|dir| MountPlan::bind(dir, CGROUPS, read_only)).collect();
    }
    let mut mounts = vec![MountPlan::tmpfs(CGROUPS, Some(64 << 10), 0o755)];
    mounts.extend(paths.v1.iter().map(|(controller, dir)| bind(dir, controller.v1_name())));
    mounts.extend(paths.v2.iter().map(|dir| bind(dir, "unified")));
    mounts
}
