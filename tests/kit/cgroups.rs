//! Reads and removes the cgroups of an agent. `parent` is the value of its option `-cgroup-parent`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::wait::comes_true_within;

const ROOT: &str = "/sys/fs/cgroup";

fn children(group: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

/// A group and all below it, the deepest first.
fn tree(group: PathBuf) -> Vec<PathBuf> {
    children(&group).into_iter().flat_map(tree).chain([group]).collect()
}

/// The group in each hierarchy: there is a single one with only cgroup v2, else one per controller.
fn in_hierarchies(parent: &str) -> impl Iterator<Item = PathBuf> {
    let hierarchies = children(Path::new(ROOT)).into_iter().chain([ROOT.into()]);
    hierarchies.map(move |hierarchy| hierarchy.join(parent)).filter(|group| group.exists())
}

fn pids(group: &Path) -> Vec<u32> {
    let processes = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    // A process of another PID namespace is listed as 0.
    processes.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid != 0).collect()
}

pub fn of_agent(parent: &str) -> Vec<PathBuf> {
    in_hierarchies(parent).flat_map(|group| children(&group)).collect()
}

/// Excludes the shims, which enter their cgroup some time after their start.
pub fn task_pids(parent: &str) -> Vec<u32> {
    let mut all: Vec<u32> = of_agent(parent).iter().flat_map(|agent| tree(agent.join("allocs"))).flat_map(|group| pids(&group)).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// With cgroup v1, a frozen process does not end by SIGKILL.
pub fn thaw(parent: &str) {
    for group in tree(Path::new(ROOT).join("freezer").join(parent)) {
        let _ = fs::write(group.join("freezer.state"), "THAWED");
    }
}

/// Kills their processes, too.
pub fn remove(parent: &str) {
    let _ = comes_true_within(Duration::from_secs(5), || {
        for group in in_hierarchies(parent).flat_map(tree) {
            pids(&group).into_iter().for_each(|pid| crate::signal(pid, "KILL"));
            let _ = fs::remove_dir(group);
        }
        thaw(parent);
        in_hierarchies(parent).next().is_none()
    });
}
