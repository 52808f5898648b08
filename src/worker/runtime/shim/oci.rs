//! Runs containers with an OCI runtime that the operator configured as `oci_runtime` of the docker plugin.
//!
//! The task's process is then the runtime itself. It passes signals on to the container, and exits with the container's status. The run
//! directory is the OCI bundle, and also holds the runtime's state.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::poll::{PollTimeout, poll};
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};

use super::isolation::{CGROUPS, program};
use super::plan::ShimPlan;
use super::spawn::SpawnError;
use crate::cgroup::{CgroupPaths, Controller};
use crate::exec::ExecRequest;
use crate::launch::{LaunchKind, ProcessPlan};
use pannier_isolation::oci::{self, CgroupLimits, ProcessConfig};
use pannier_isolation::original_namespaces::OriginalNamespaces;

/// Cgroups below that of the task, for the runtime's process and for the container.
pub(super) const RUNTIME_GROUP: &str = "runtime";
const CONTAINER_GROUP: &str = "container";

/// The directory of the runtime's state, relative to the run directory.
const STATE_DIR: &str = "oci";

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const RAMFS_MAGIC: FsType = FsType(0x8584_58F6);

/// The time limit for a runtime to remove a container.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval for checking whether the runtime has ended, in milliseconds.
const RECHECK_MS: u8 = 5;

/// The plan for the runtime's process, which runs the task's container.
pub(super) fn run(process: &ProcessPlan, runtime: &Path) -> io::Result<ProcessPlan> {
    let run_dir = std::env::current_dir()?;
    let mut argv = runtime_command(runtime, &run_dir);
    argv.extend(["run".to_owned(), "--bundle".to_owned(), run_dir.display().to_string()]);
    argv.extend(is_in_memory(Path::new("/")).then(|| "--no-pivot".to_owned()));
    argv.push(container_id(&run_dir));
    Ok(ProcessPlan { interactive: process.interactive, terminal: process.terminal, stdin: process.stdin.clone(), ..host_process(argv) })
}

/// The plan for a runtime process that runs another command in the container.
pub(super) fn exec(runtime: &Path, request: &ExecRequest, adjusted: &pannier_util::builtin::Adjusted) -> io::Result<ProcessPlan> {
    let run_dir = std::env::current_dir()?;
    let mut argv = runtime_command(runtime, &run_dir);
    argv.push("exec".to_owned());
    argv.extend(request.terminal.map(|_| "--tty".to_owned()));
    argv.extend(adjusted.user.iter().map(|user| format!("--user={user}")));
    argv.extend(adjusted.work_dir.iter().map(|directory| format!("--cwd={directory}")));
    for (name, value) in &request.env {
        argv.extend(["--env".to_owned(), format!("{name}={value}")]);
    }
    argv.push(container_id(&run_dir));
    argv.extend(request.argv.iter().cloned());
    Ok(host_process(argv))
}

/// Creates the bundle, and enters the mount namespace in which it is complete.
pub(super) fn enter(plan: &ShimPlan, process: &ProcessPlan) -> Result<OriginalNamespaces, SpawnError> {
    let isolation = process.isolation.as_deref().cloned().unwrap_or_default();
    let hidden = plan.cgroup.as_ref().and_then(v2_beside_v1);
    let limits = plan.cgroup.as_ref().map(limits_of).unwrap_or_default();
    let (original, user) = oci::enter(&isolation, &program(plan, process, &isolation), hidden)?;
    let cgroup = plan.cgroup.as_ref().and_then(container_group);
    let config = ProcessConfig {
        argv: &process.argv,
        env: &process.env,
        work_dir: &process.work_dir,
        user: &user,
        terminal: process.terminal,
        oom_score_adj: process.oom_score_adj,
        cgroup: cgroup.as_deref(),
        limits,
        // On v1, runtimes mount the container's own groups even without a namespace.
        has_cgroup_namespace: plan.cgroup.as_ref().is_some_and(|paths| paths.v1.is_empty()),
    };
    oci::write_config(&isolation, &config)?;
    Ok(original)
}

/// Removes the runtime's state of an ended container, and its cgroups. Otherwise, cgroups in hierarchies that only the runtime uses would
/// remain. Blocks.
pub fn delete(run_dir: &Path, plan: &ShimPlan) {
    let LaunchKind::Process(ProcessPlan { oci_runtime: Some(runtime), .. }) = &plan.launch.kind else { return };
    let argv = runtime_command(runtime, run_dir);
    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).args(["delete", "--force", &container_id(run_dir)]).env_clear().env("PATH", PATH);
    match command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
        Ok(mut child) => {
            let deadline = Instant::now() + DELETE_TIMEOUT;
            while matches!(child.try_wait(), Ok(None)) {
                if Instant::now() > deadline {
                    tracing::warn!(?runtime, "the OCI runtime does not remove a container");
                    let _ = child.kill().and_then(|()| child.wait());
                    break;
                }
                let _ = poll(&mut [], PollTimeout::from(RECHECK_MS));
            }
        }
        Err(error) => tracing::warn!(?runtime, "cannot ask the OCI runtime to remove a container: {error}"),
    }
    if let Some(paths) = &plan.cgroup {
        remove_foreign_groups(paths);
    }
}

/// Removes cgroups that a runtime created in other v1 hierarchies. Runtimes use all hierarchies, even those without a controller
/// (`name=systemd`), and remove only the lowest level.
fn remove_foreign_groups(paths: &CgroupPaths) {
    let Some(group) = container_group(paths).filter(|_| !paths.v1.is_empty()) else { return };
    let own = paths.dirs();
    for hierarchy in std::fs::read_dir(CGROUPS).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let container = hierarchy.join(group.trim_start_matches('/'));
        if own.iter().any(|dir| container.starts_with(dir)) {
            continue;
        }
        // The parent groups are empty once the last container has ended.
        for dir in container.ancestors().take_while(|dir| *dir != hierarchy) {
            match std::fs::remove_dir(dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => break,
                _ => {}
            }
        }
    }
}

fn runtime_command(runtime: &Path, run_dir: &Path) -> Vec<String> {
    vec![runtime.display().to_string(), "--root".to_owned(), run_dir.join(STATE_DIR).display().to_string()]
}

/// The container's id. Unique on the machine, since some runtimes have a common list of all containers.
fn container_id(run_dir: &Path) -> String {
    format!("pannier-{}", run_dir.file_name().unwrap_or_default().to_string_lossy())
}

fn host_process(argv: Vec<String>) -> ProcessPlan {
    ProcessPlan {
        argv,
        env: BTreeMap::from([("PATH".to_owned(), PATH.to_owned())]),
        work_dir: PathBuf::from("."),
        ..ProcessPlan::default()
    }
}

/// Whether the root file system is in memory. `pivot_root` does not work on the initial RAM disk.
fn is_in_memory(root: &Path) -> bool {
    statfs(root).is_ok_and(|found| [RAMFS_MAGIC, TMPFS_MAGIC].contains(&found.filesystem_type()))
}

/// The mount point of v2 on a host with both versions. crun fails there if v2 has a controller, even an unused one.
fn v2_beside_v1(paths: &CgroupPaths) -> Option<&Path> {
    let v2 = paths.v2.as_ref().filter(|_| !paths.v1.is_empty())?;
    v2.ancestors().find(|dir| dir.parent() == Some(Path::new(CGROUPS)))
}

/// The container's cgroup in the form that the OCI specification requires: relative to the root of each hierarchy.
fn container_group(paths: &CgroupPaths) -> Option<String> {
    let of_v1 = paths.v1.iter().next().map(|(_, dir)| (dir, 1));
    // On v1, each hierarchy has its own directory below /sys/fs/cgroup.
    let (dir, skipped) = of_v1.or_else(|| Some((paths.v2.as_ref()?, 0)))?;
    let inner = dir.strip_prefix(CGROUPS).ok()?.components().skip(skipped);
    Some(Path::new("/").join(inner.collect::<PathBuf>()).join(CONTAINER_GROUP).display().to_string())
}

/// Reads the limits of the task's group. The plan may have others that the kernel refused, and a runtime would fail on those.
fn limits_of(paths: &CgroupPaths) -> CgroupLimits {
    /// Without a memory limit, v1 shows a number above this. The other files show `max` or -1.
    const UNLIMITED: u64 = 1 << 62;
    let number = |dir: Option<&PathBuf>, file: &str, column: usize| {
        let text = std::fs::read_to_string(dir?.join(file)).ok()?;
        let value: u64 = text.split_whitespace().nth(column)?.parse().ok()?;
        (value < UNLIMITED).then_some(value)
    };
    if paths.v1.is_empty() {
        let dir = paths.v2.as_ref();
        return CgroupLimits {
            memory_bytes: number(dir, "memory.max", 0),
            cpu_quota_us: number(dir, "cpu.max", 0),
            cpu_period_us: number(dir, "cpu.max", 1),
            processes: number(dir, "pids.max", 0),
        };
    }
    CgroupLimits {
        memory_bytes: number(paths.v1.get(&Controller::Memory), "memory.limit_in_bytes", 0),
        cpu_quota_us: number(paths.v1.get(&Controller::Cpu), "cpu.cfs_quota_us", 0),
        cpu_period_us: number(paths.v1.get(&Controller::Cpu), "cpu.cfs_period_us", 0),
        processes: number(paths.v1.get(&Controller::Pids), "pids.max", 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_gets_only_the_limits_that_the_kernel_holds() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("memory.max", "4096\n"),
            ("cpu.max", "2000 50000\n"),
            ("pids.max", "max\n"),
            ("memory.limit_in_bytes", "9223372036854771712\n"),
            ("cpu.cfs_quota_us", "-1\n"),
        ] {
            std::fs::write(dir.path().join(file), text).unwrap();
        }
        let mut paths = CgroupPaths { v2: Some(dir.path().to_owned()), v1: BTreeMap::new() };
        let of_v2 = CgroupLimits { memory_bytes: Some(4096), cpu_quota_us: Some(2000), cpu_period_us: Some(50_000), processes: None };
        assert_eq!(limits_of(&paths), of_v2);
        paths.v1.extend(Controller::ALL.map(|controller| (controller, dir.path().to_owned())));
        assert_eq!(limits_of(&paths), CgroupLimits::default());
    }
}
