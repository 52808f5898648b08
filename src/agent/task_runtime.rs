//! Runs tasks on this machine: the enabled drivers, the launcher, and the cgroup for the tasks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::AgentError;
use super::configuration::config::AgentConfig;
use super::images::node_images::LocalImages;
use super::storage::disk_reserve::TaskSpace;
use pannier_images::unpack;
use pannier_model::MegaHertz;
use pannier_model::node_usage::Utilization;
use pannier_node::Runtime;
use pannier_node::fingerprint::cpu::core_mhz;
use pannier_node::fingerprint::memory;
use pannier_runtime::cgroup::{CgroupLayer, total_memory};
use pannier_runtime::driver::{Recovered, StartError, TaskDriver, TaskHandle};
use pannier_runtime::drivers::docker::{Images, StorePlace};
use pannier_runtime::drivers::isolated::IsolationOptions;
use pannier_runtime::drivers::{self, DriverRegistry, DriversConfig};
use pannier_runtime::launch::LaunchPlan;
use pannier_runtime::launcher::{Launcher, LauncherConfig};

/// Implements the node's [`Runtime`] trait with the launcher.
pub struct TaskRuntime {
    drivers: DriverRegistry,
    launcher: Launcher,
    /// `None` if this agent runs no tasks.
    images: Option<Arc<Images>>,
    space: TaskSpace,
}

impl TaskRuntime {
    /// The cgroups of tasks are below `<cgroup_parent>/<checksum of the data directory's path>`. At a start, an agent removes leftover
    /// cgroups, and must never remove those of another agent.
    pub fn new(config: &AgentConfig, data_dir: &Path) -> Result<Self, AgentError> {
        let own = format!("{}/{:08x}", config.client.cgroup_parent, crc32c::crc32c(data_dir.as_os_str().as_encoded_bytes()));
        let launcher = LauncherConfig::new(cgroup_layer(config, &own))
            .map_err(|error| AgentError::System(format!("the path of this program is not known: {error}")))?;
        let images = config.client.enabled.then(|| Images::new(store_place(data_dir), config.plugin.docker.config.clone()));
        let mut drivers = drivers::builtin(&drivers_config(config, images.clone()));
        drivers.retain(|name| config.client.offers_driver(name));
        if config.dev && !nix::unistd::Uid::effective().is_root() {
            tracing::warn!("without root, `exec` tasks are not isolated, and containers do not run");
        }
        if drivers.iter().next().is_none() {
            tracing::warn!(
                "no task driver is on, so this node runs no job: `plugin \"raw_exec\" {{ config {{ enabled = true }} }}` in its configuration changes that"
            );
        }
        Ok(Self { drivers, launcher: Launcher::new(launcher), images, space: TaskSpace::new(data_dir) })
    }

    pub fn images(&self) -> Option<Arc<LocalImages>> {
        self.images.clone().map(|images| Arc::new(LocalImages(images)))
    }

    pub fn cgroups(&self) -> &CgroupLayer {
        self.launcher.cgroup()
    }

    /// Removes the parent cgroups if they are empty. Blocks.
    pub fn remove_groups(&self) {
        self.launcher.cgroup().remove_parent();
    }
}

fn cgroup_layer(config: &AgentConfig, parent: &str) -> CgroupLayer {
    let mut layer = CgroupLayer::detect(parent);
    layer.oom_kills_task = config.client.oom_kills_task;
    // `memory_total_mb` may claim more than the machine has.
    let limit = total_memory::limit(memory::total_bytes(), config.client.reserved.memory.saturating_mul(1 << 20));
    if config.client.enabled
        && limit > 0
        && let Err(error) = layer.limit_total_memory(limit)
    {
        tracing::warn!(%error, "the tasks together can take the memory of the agent and the system");
    }
    layer
}

/// The drivers that the operator enabled.
fn drivers_config(config: &AgentConfig, images: Option<Arc<Images>>) -> DriversConfig {
    let plugin = &config.plugin;
    let isolation = |options: &IsolationOptions| {
        let chroot_env = config.client.chroot_env.clone().into_iter().collect();
        IsolationOptions { chroot_env, ..options.clone() }
    };
    DriversConfig {
        raw_exec: plugin.raw_exec.config.clone(),
        docker: plugin.docker.config.clone(),
        images,
        mock: plugin.mock_driver.config.enabled,
        may_skip_isolation: config.dev,
        exec: isolation(&plugin.exec.config),
        java: isolation(&plugin.java.config),
        qemu: plugin.qemu.config.clone(),
        core_mhz: core_mhz(config.client.cpu_total_compute.map(MegaHertz)),
    }
}

fn store_place(data_dir: &Path) -> StorePlace {
    let client_dir = data_dir.join("client");
    StorePlace {
        images: client_dir.join("images"),
        imported: client_dir.join("imported-images"),
        volumes: client_dir.join("volumes"),
        run_root: client_dir.join("run"),
        // The path of the program may already belong to a newer version after an upgrade, so `/proc/self/exe` is used.
        unpacker: vec!["/proc/self/exe".into(), unpack::MODE.into()],
    }
}

impl Runtime for TaskRuntime {
    fn driver(&self, name: &str) -> Option<Arc<dyn TaskDriver>> {
        self.drivers.get(name).cloned()
    }

    fn drivers(&self) -> Vec<Arc<dyn TaskDriver>> {
        self.drivers.iter().cloned().collect()
    }

    fn task_memory(&self) -> Option<Utilization> {
        self.launcher.cgroup().task_memory()
    }

    fn make_disk_space(&self) {
        self.space.provide();
    }

    fn launch<'a>(&'a self, plan: &'a LaunchPlan) -> BoxFuture<'a, Result<Arc<dyn TaskHandle>, StartError>> {
        self.launcher.launch(plan).boxed()
    }

    fn recover<'a>(&'a self, run_dir: &'a Path) -> BoxFuture<'a, Recovered> {
        self.launcher.recover(run_dir)
    }

    fn sweep<'a>(&'a self, root: &'a Path, known: &'a BTreeSet<PathBuf>) -> BoxFuture<'a, ()> {
        async move {
            let report = self.launcher.sweep(root, known).await;
            if report != Default::default() {
                tracing::info!(tasks = report.run_dirs.len(), cgroups = report.cgroups.len(), "removed the remains of earlier tasks");
            }
        }
        .boxed()
    }
}
