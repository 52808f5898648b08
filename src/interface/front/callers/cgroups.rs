//! Tells whether a cgroup belongs to a task. Tasks of other agents on this machine count too: a server and a node may be two processes.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::DirEntryExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use pannier_runtime::cgroup::Hierarchies;
use pannier_runtime::cgroup::detect::Hierarchy;
use pannier_util::sync::lock;

/// The cache is cleared when it has this many entries.
const MAX_ENTRIES: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Task,
    Outside,
    /// The group was not found, or says nothing: the root group, which some kernels report for every socket, and the agent's own group.
    Unknown,
}

pub(super) struct Cgroups {
    v2: Option<Hierarchy>,
    /// This process's `/proc/self/cgroup`.
    own: String,
    /// By id. The kernel does not reuse ids.
    cache: Mutex<HashMap<u64, Place>>,
}

impl Cgroups {
    pub(super) fn detect() -> Self {
        let v2 = Hierarchies::detect().ok().and_then(|found| found.v2);
        Self { v2, own: fs::read_to_string("/proc/self/cgroup").unwrap_or_default(), cache: Mutex::default() }
    }

    /// Blocks at the first call for an id.
    pub(super) fn place(&self, id: u64) -> Place {
        let Some(v2) = &self.v2 else { return Place::Unknown };
        if let Some(place) = lock(&self.cache).get(&id) {
            return *place;
        }
        let (path, own) = (find(&v2.mount, id), v2.mount.join(&v2.own));
        let place = match path {
            Some(path) if is_of_task(&path, &own) => Place::Task,
            Some(path) if path != own => Place::Outside,
            _ => Place::Unknown,
        };
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_ENTRIES {
            cache.clear();
        }
        cache.insert(id, place);
        place
    }

    /// Whether a process with this `/proc/<pid>/cgroup` is in a task's group, in any hierarchy.
    pub(super) fn has_task(&self, membership: &str) -> bool {
        groups(membership).any(|(hierarchy, path)| {
            let own = groups(&self.own).find(|(other, _)| *other == hierarchy);
            is_of_task(path, own.map_or(Path::new("/"), |(_, own)| own))
        })
    }
}

/// The number of the hierarchy and the path in each line.
fn groups(membership: &str) -> impl Iterator<Item = (&str, &Path)> {
    membership.lines().filter_map(|line| {
        let (hierarchy, rest) = line.split_once(':')?;
        Some((hierarchy, Path::new(rest.split_once(':')?.1)))
    })
}

/// The id of a group is the inode number of its directory.
fn find(mount: &Path, id: u64) -> Option<PathBuf> {
    let mut waiting = vec![mount.to_owned()];
    while let Some(directory) = waiting.pop() {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            if entry.ino() == id {
                return Some(entry.path());
            }
            waiting.push(entry.path());
        }
    }
    None
}

/// An agent has its tasks and shims below `<parent>/<checksum of its data directory>`. Groups above `own` do not count: this agent may
/// itself be a task of another one.
fn is_of_task(group: &Path, own: &Path) -> bool {
    let is_checksum = |name: &OsStr| name.len() == 8 && name.as_encoded_bytes().iter().all(u8::is_ascii_hexdigit);
    group.ancestors().filter(|above| !own.starts_with(above)).any(|above| {
        (above.ends_with("allocs") || above.ends_with("shims")) && above.parent().and_then(Path::file_name).is_some_and(is_checksum)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::sync::Arc;

    use super::*;
    use crate::callers::Callers;
    use pannier_api::Caller;
    use pannier_network::TcpSocket;

    #[test]
    fn a_group_is_placed_by_its_id() {
        let mount = tempfile::tempdir().unwrap();
        let v2 = Some(Hierarchy { mount: mount.path().to_owned(), own: "system.slice/pannier.service".into() });
        let cgroups = Cgroups { v2, own: String::new(), cache: Mutex::default() };
        for (group, expected) in [
            ("pannier/0a1b2c3d/allocs/a1.web", Place::Task),
            ("pannier/0a1b2c3d/allocs/a1.web/system.slice/pannier.service", Place::Task),
            ("other/parent/ffffffff/shims", Place::Task),
            ("user.slice/session-1.scope", Place::Outside),
            ("user.slice/allocs", Place::Outside),
            ("system.slice/pannier.service", Place::Unknown),
            ("", Place::Unknown),
        ] {
            let path = mount.path().join(group);
            fs::create_dir_all(&path).unwrap();
            assert_eq!(cgroups.place(path.metadata().unwrap().ino()), expected, "{group}");
        }
    }

    #[test]
    fn any_hierarchy_shows_a_task_unless_the_agent_is_in_that_task() {
        let agent_in = |own: &str| Cgroups { v2: None, own: own.to_owned(), cache: Mutex::default() };
        let task = "4:memory:/pannier/0a1b2c3d/allocs/a1.ci\n0::/\n";
        assert!(agent_in("4:memory:/\n0::/\n").has_task(task));
        assert!(!agent_in("4:memory:/\n0::/\n").has_task("4:memory:/user.slice\n0::/\n"));
        assert!(!agent_in(task).has_task(task));
        assert!(agent_in(task).has_task("4:memory:/pannier/0a1b2c3d/allocs/a1.ci/pannier/00000001/allocs/a2.web\n"));
    }

    #[test]
    fn only_a_socket_outside_the_groups_of_tasks_has_the_rights_of_its_user() {
        let mount = tempfile::tempdir().unwrap();
        let v2 = Some(Hierarchy { mount: mount.path().to_owned(), own: "pannier.service".into() });
        let cgroups = Arc::new(Cgroups { v2, own: String::new(), cache: Mutex::default() });
        for (group, tasks_have_cgroups, user, expected) in [
            ("user.slice", true, 0, Caller::Operator),
            ("user.slice", true, 1000, Caller::User(1000)),
            ("user.slice", false, 0, Caller::Task),
            ("pannier.service", true, 0, Caller::Task),
            ("pannier/0a1b2c3d/allocs/a1.web", true, 0, Caller::Task),
        ] {
            let path = mount.path().join(group);
            fs::create_dir_all(&path).unwrap();
            let callers = Callers { cgroups: Arc::clone(&cgroups), ..Callers::new(tasks_have_cgroups) };
            // No process has a socket with this inode.
            let socket = TcpSocket { user, inode: 0, cgroup: Some(path.metadata().unwrap().ino()) };
            assert_eq!(callers.owner(socket, || false), expected, "{group} {tasks_have_cgroups} {user}");
        }
    }
}
