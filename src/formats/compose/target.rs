//! What the conversion knows about the cluster, and about what the project has decided there before.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use pannier_model::project::Defaults;
use pannier_model::{Job, Task, TaskGroup};

/// The keys in a task's `meta` that record the node of its binds, and the project's directory there.
pub const NODE_KEY: &str = "compose_node";
pub const DIRECTORY_KEY: &str = "compose_directory";

/// The default is a cluster that has never seen the project, and about whose nodes nothing is known.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// What the project gets if its files do not say. `None`: those of a new project.
    pub defaults: Option<Defaults>,
    /// `None` if nobody has asked the cluster.
    pub nodes: Option<Nodes>,
    /// The node that has the project's binds, and the directory there at which relative ones begin.
    pub node: Option<String>,
    pub directory: Option<PathBuf>,
    /// It was read from a cluster, so the jobs are meant to run there.
    pub is_of_cluster: bool,
    /// The project's node, if it is this machine, and mounts its paths only for root.
    pub operator_node: Option<String>,
    /// `operator_node` is one of several nodes, so it counts only if the file chooses it.
    pub must_choose_node: bool,
    /// Those of `paths` that root has granted on such a node.
    pub operator_paths: BTreeSet<PathBuf>,
    /// Root runs the command on a node, and all nodes give privileges only to root.
    pub grants_privileges: bool,
    /// The services to which root has granted them.
    pub privileged_services: BTreeSet<String>,
    /// A bind that has a volume keeps it.
    pub volumes: BTreeSet<String>,
    /// The volumes that the project's jobs name.
    pub requested_volumes: BTreeSet<String>,
    /// Those of the jobs that are not stopped.
    pub used_volumes: BTreeSet<String>,
    /// The paths of the node that the project mounts.
    pub paths: BTreeSet<PathBuf>,
    /// The sources of mounts, by service and path in the container.
    pub mounts: BTreeMap<(String, String), PathBuf>,
    /// The services that run in the form of releases before 0.12. They keep it, so that they are not restarted.
    pub earlier_services: BTreeSet<String>,
    /// The services that start again after a reboot, but not after a crash. They keep that while their file has no `restart`.
    pub returning_services: BTreeSet<String>,
    /// The services at sites with the default memory and disk of releases before 0.18. They keep those, so that they are not restarted.
    pub services_with_earlier_reservations: BTreeSet<String>,
    /// The services that run on any node.
    pub spread_services: BTreeSet<String>,
    /// The project runs without separate networks, and others may rely on reaching it.
    pub is_open: bool,
    /// The caller pushes the [`crate::Content`] of the project.
    pub can_push: bool,
    /// The caller may give the node routes to the fixed addresses of containers.
    pub may_add_routes: bool,
    /// Each service with a fixed address to which the node has a route. It keeps that, whoever deploys it.
    pub routes: BTreeSet<(String, String)>,
    pub variables: ProjectVariables,
}

/// The variables for interpolation that the cluster keeps for a project. The shell and named env files win over them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ProjectVariables(pub BTreeMap<String, String>);

impl std::fmt::Debug for ProjectVariables {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

impl ProjectVariables {
    /// The variable of the cluster that has them. No service can have this name, so no task can read it.
    pub fn path(project: &str) -> String {
        pannier_model::project::values_path(project)
    }

    /// Names such as `COMPOSE_FILE` are needed before the project is known.
    pub fn is_name(name: &str) -> bool {
        name.starts_with(|first: char| !first.is_ascii_digit())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
            && !name.starts_with("COMPOSE_")
    }

    /// The reverse of [`Self::path`].
    pub fn project_of(path: &str) -> Option<&str> {
        path.strip_prefix("nomad/jobs/")?.strip_suffix("/~env")
    }

    /// The item with one of them in the variable of a service. So a new value can be released without the files.
    pub fn item(name: &str) -> String {
        pannier_model::project::value_item(name)
    }
}

/// The nodes on which the project may mount paths.
#[derive(Clone, Debug, Default)]
pub struct Nodes {
    /// The cluster has no other.
    pub only: Option<String>,
    /// It has the files that the conversion sees.
    pub own: Option<String>,
    pub are_all: bool,
}

impl Target {
    /// The variable that remembers where a project's binds are after its stopped job was collected. No service can have this name.
    pub fn home_path(project: &str) -> String {
        format!("nomad/jobs/{project}/~binds")
    }

    /// The reverse of [`Self::home_path`].
    pub fn project_of_home(path: &str) -> Option<&str> {
        path.strip_prefix("nomad/jobs/")?.strip_suffix("/~binds")
    }

    /// Adds the items of the variable at [`Self::home_path`]. The jobs have precedence, so they are noted first.
    pub fn note_home(&mut self, mut items: BTreeMap<String, String>) {
        if self.directory.is_some() {
            return;
        }
        self.directory = items.remove("directory").map(PathBuf::from);
        self.node = self.node.take().or(items.remove("node"));
        // A caller that lists the cluster's volumes also knows which were deleted since.
        if !self.is_of_cluster {
            self.volumes.extend(items.remove("volumes").unwrap_or_default().split_whitespace().map(str::to_owned));
        }
    }

    /// Adds what a job of the project has recorded.
    pub fn note_job(&mut self, job: &Job) {
        if job.project().is_some_and(|project| self.defaults.is_none() || *project == *job.key.id) {
            self.defaults = Some(Defaults::of_job(job));
        }
        for task in job.groups.iter().flat_map(|group| &group.tasks) {
            self.node = self.node.take().or_else(|| task.meta.get(NODE_KEY).map(ToString::to_string));
            self.directory = self.directory.take().or_else(|| task.meta.get(DIRECTORY_KEY).map(|path| PathBuf::from(&**path)));
            if task.mounts_operator_paths() {
                // Others than root may have written the record of another task.
                self.node = task.meta.get(NODE_KEY).map(ToString::to_string).or(self.node.take());
                self.operator_paths.extend(task.node_mounts().into_iter().map(|(path, _)| PathBuf::from(path)));
            }
            self.paths.extend(task.node_mounts().into_iter().map(|(path, _)| PathBuf::from(path)));
        }
        for group in &job.groups {
            self.privileged_services.extend(group.has_operator_privileges().then(|| group.name.to_string()));
            for (source, target) in group.tasks.iter().flat_map(mounts_of) {
                self.mounts.insert((group.name.to_string(), target.to_owned()), PathBuf::from(source));
            }
            for network in group.container_networks().filter(|network| network.has_node_route) {
                self.routes.extend(network.address.map(|address| (group.name.to_string(), address.to_string())));
            }
        }
        let requests = job.groups.iter().flat_map(|group| group.volumes.values());
        self.volumes.extend(requests.map(|request| format!("{}{}", request.source, if request.per_alloc { "[0]" } else { "" })));
        let sources = || job.groups.iter().flat_map(|group| group.volumes.values()).map(|request| request.source.to_string());
        self.requested_volumes.extend(sources());
        if job.stop {
            return;
        }
        self.used_volumes.extend(sources());
        let returns = |group: &&TaskGroup| group.restart.attempts == 0 && !group.runs_at_most_once();
        self.returning_services.extend(job.groups.iter().filter(returns).map(|group| group.name.to_string()));
        if job.is_project_at_sites() {
            let earlier = job.groups.iter().filter(|group| crate::convert::has_earlier_reservations(group));
            self.services_with_earlier_reservations.extend(earlier.map(|group| group.name.to_string()));
        }
        self.spread_services.extend(job.groups.iter().filter(|group| group.any_node).map(|group| group.name.to_string()));
        let is_earlier = |group: &&TaskGroup| group.tasks.iter().all(|task: &Task| task.config.get("task_directories").is_none());
        self.earlier_services.extend(job.groups.iter().filter(is_earlier).map(|group| group.name.to_string()));
        let on_bridge = || job.groups.iter().filter(|group| group.aliases().next().is_some());
        self.is_open |= on_bridge().next().is_some() && on_bridge().all(|group| group.container_networks().next().is_none());
    }
}

/// The source and the target of each mount.
fn mounts_of(task: &Task) -> Vec<(&str, &str)> {
    let short = task.config.blocks("volumes").iter().filter_map(|volume| {
        let mut parts = volume.as_str()?.split(':');
        Some((parts.next()?, parts.next()?))
    });
    let long = task.config.blocks("mount").iter().map(|mount| (mount.text("source"), mount.text("target")));
    short.chain(long).collect()
}
