//! The seam between the node and what runs tasks.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::cgroup::CgroupPaths;
use super::exec::{ExecError, ExecRequest, ExecSession};
use super::launch::{HealthPlan, LaunchPlan};
use super::machine::backup::Machine;
use pannier_files::room::Refusal;
use pannier_images::Image;
use pannier_isolation::plan::{DevicePlan, LinkPlan, MountPlan};
use pannier_model::event_cause::{CAUSE_DETAIL, EventCause};
use pannier_model::memory_limit::MemoryLimit;
use pannier_model::run::RunUsage;
use pannier_model::task::LogConfig;
use pannier_model::{AllocId, ConfigValue, DriverInfo, TaskResources};
use pannier_util::clock::Timestamp;

/// In place of a signal's name: the one that the launch plan names, or else SIGTERM. Users read it in their events: "Sent the stop signal".
pub const OWN_STOP_SIGNAL: &str = "the stop signal";

/// The length of a host name that is made of an allocation's id.
const HOST_NAME_LENGTH: usize = 12;

/// The beginning of the id. Resolvers take a name of digits alone for an address, so such a name begins with a letter instead.
pub fn default_hostname(allocation: &str) -> String {
    let mut name: String = allocation.chars().filter(|letter| *letter != '-').take(HOST_NAME_LENGTH).collect();
    if !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit()) {
        name.replace_range(..1, "a");
    }
    name
}

/// Everything a driver needs to know of the task it prepares. All `${...}` in `config` are resolved already.
#[derive(Clone, Debug)]
pub struct TaskContext {
    pub alloc_id: AllocId,
    pub namespace: String,
    pub job_id: String,
    pub group: String,
    pub task: String,
    pub config: ConfigValue,
    pub user: String,
    pub env: BTreeMap<String, String>,
    pub resources: TaskResources,
    /// Ids of the cores reserved for this task (`resources.cores`), empty otherwise.
    pub cores: Vec<u16>,
    /// The allocation's directory: holds `alloc/` and the tasks' directories.
    pub alloc_dir: PathBuf,
    /// `<alloc_dir>/<task>`, the task's working directory.
    pub task_dir: PathBuf,
    /// `<alloc_dir>/alloc/logs`.
    pub logs_dir: PathBuf,
    /// Private to the launcher: socket, state and exit record of this start of the task. Unique per start.
    pub run_dir: PathBuf,
    pub logs: LogConfig,
    pub sandbox: SandboxContext,
    /// The digest of the image that the group's earlier instances have run. The tag is used only if that image cannot be had.
    pub inherited_digest: Option<String>,
    /// The job wants the image that the tag stands for now, even if `config` does not ask for that.
    pub refreshes_tag: bool,
    /// The task has run here before, and the node has rebooted or cannot reach its servers. The driver uses what it has downloaded,
    /// without a check.
    pub is_offline_restart: bool,
    /// While this number stays the same, the namespace was not deleted and created again. `None`: the node cannot tell.
    pub namespace_stay: Option<u64>,
    /// The anonymous volumes of a container outlive this start, also without `keep_rootfs`.
    pub has_lasting_volumes: bool,
    pub events: EventSink,
}

/// An event during the start of a task, before the task runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaunchEvent {
    /// The event's type, as Nomad's clients know it.
    pub kind: &'static str,
    /// One line.
    pub message: String,
    /// Unlike the message, they are not searched for secrets.
    pub details: Vec<(&'static str, String)>,
}

impl LaunchEvent {
    pub fn new(kind: &'static str, message: String) -> Self {
        Self { kind, message, details: Vec::new() }
    }

    pub fn warning(kind: &'static str, text: &str) -> Self {
        Self::new(kind, format!("Warning: {text}")).with_cause(EventCause::Warning)
    }

    pub fn with_cause(self, cause: EventCause) -> Self {
        self.with_detail(CAUSE_DETAIL, cause.code().to_owned())
    }

    pub fn with_detail(mut self, key: &'static str, value: String) -> Self {
        self.details.push((key, value));
        self
    }
}

type OnEvent = dyn Fn(LaunchEvent) + Send + Sync;

/// Receives events while a start is prepared, such as the progress of a download. The default drops them.
#[derive(Clone, Default)]
pub struct EventSink {
    on_event: Option<Arc<OnEvent>>,
    downloads: Option<Arc<Downloads>>,
}

struct Downloads {
    /// The bytes so far and the total of each download.
    by_name: Mutex<BTreeMap<String, (u64, u64)>>,
    on_progress: Box<dyn Fn(u64, u64) + Send + Sync>,
}

impl EventSink {
    pub fn new(on_event: impl Fn(LaunchEvent) + Send + Sync + 'static) -> Self {
        Self { on_event: Some(Arc::new(on_event)), downloads: None }
    }

    /// `on_progress` gets the bytes so far and the total, summed over all downloads that are reported to the result and its clones. It
    /// is called often, and must not block.
    #[must_use]
    pub fn with_progress(self, on_progress: impl Fn(u64, u64) + Send + Sync + 'static) -> Self {
        Self { downloads: Some(Arc::new(Downloads { by_name: Mutex::default(), on_progress: Box::new(on_progress) })), ..self }
    }

    /// Reports the bytes of a download as they cross the link.
    pub(crate) fn note_download(&self, name: &str, bytes: u64, total: u64) {
        let Some(downloads) = &self.downloads else { return };
        let mut by_name = pannier_util::sync::lock(&downloads.by_name);
        by_name.insert(name.to_owned(), (bytes, total));
        let all_bytes = by_name.values().map(|(bytes, _)| *bytes).fold(0, u64::saturating_add);
        let all_totals = by_name.values().map(|(_, total)| *total).fold(0, u64::saturating_add);
        (downloads.on_progress)(all_bytes, all_totals);
    }

    /// Reports the progress of a driver.
    pub fn send(&self, message: String) {
        self.send_as(pannier_model::event_kind::DRIVER, message);
    }

    pub fn send_as(&self, kind: &'static str, message: String) {
        self.record(LaunchEvent::new(kind, message));
    }

    pub fn warn(&self, kind: &'static str, text: &str) {
        self.record(LaunchEvent::warning(kind, text));
    }

    pub fn record(&self, event: LaunchEvent) {
        if let Some(on_event) = &self.on_event {
            on_event(event);
        }
    }
}

impl std::fmt::Debug for EventSink {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("EventSink(..)")
    }
}

/// What the node made for a task that has a view of its own. Drivers without isolation have no use for it.
#[derive(Clone, Debug, Default)]
pub struct SandboxContext {
    /// The allocation's network namespace, as a file; `None`: the host's network.
    pub network_namespace: Option<PathBuf>,
    /// The allocation's name in its network.
    pub hostname: Option<String>,
    /// The node's address in that network.
    pub gateway: Option<IpAddr>,
    /// The ports of the allocation, if the task itself listens on them in the node's network.
    pub node_ports: Vec<u16>,
    /// Volumes, in the job's order.
    pub volumes: Vec<MountPlan>,
    /// The directories of those that the group may write to, even if this task mounts them read-only.
    pub writable_volumes: Vec<PathBuf>,
    /// Files of the host that the task sees as `/etc/hosts` and `/etc/resolv.conf`; `None`: those that its root has.
    pub hosts_file: Option<PathBuf>,
    pub resolv_conf: Option<PathBuf>,
    /// Of the devices that the scheduler assigned.
    pub devices: Vec<DevicePlan>,
    /// What programs need beside those, such as a driver's libraries.
    pub device_mounts: Vec<MountPlan>,
    pub device_links: Vec<LinkPlan>,
    /// The interface of a virtual machine, if [`TaskDriver::guest`] requests one.
    pub guest: Option<GuestLink>,
    /// Of a virtual machine with a boot disk.
    pub disk_owner: DiskOwner,
    /// The directories of the volumes that the node has created, and whose owner no parameter sets.
    pub managed_volumes: Vec<PathBuf>,
}

/// Whom a boot disk serves. Both names include the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DiskOwner {
    pub instance: String,
    pub volume: String,
}

/// A tap in the allocation's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestLink {
    /// The interface's name in the allocation's namespace. The task's user can attach to it.
    pub tap: String,
    /// The hardware address of the guest's interface.
    pub mac: String,
}

/// A request to connect a virtual machine to the node's LAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestLan {
    /// A bridge that the operator allows.
    pub bridge: String,
    /// The user that runs the emulator.
    pub owner: u32,
    /// A hardware address for this task of this allocation. A guest with a boot disk uses its lasting one instead.
    pub mac: [u8; 6],
}

/// A request to connect a virtual machine to its allocation's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestNetwork {
    /// The user that runs the emulator.
    pub owner: u32,
    /// Redirected ports: the port at the allocation's address, and the port in the guest.
    pub ports: Vec<(u16, u16)>,
    /// Whether the task must not start without it.
    pub is_required: bool,
}

impl TaskContext {
    /// The mounts that every task with a root of its own has: `/alloc`, `/local`, `/secrets`, as its `NOMAD_*_DIR` variables say, then volumes and
    /// the network's files.
    pub fn mounts(&self) -> Vec<MountPlan> {
        let SandboxContext { volumes, hosts_file, resolv_conf, device_mounts, .. } = &self.sandbox;
        let own = [
            (self.alloc_dir.join("alloc"), "/alloc"),
            (self.task_dir.join("local"), "/local"),
            (self.task_dir.join("secrets"), "/secrets"),
        ];
        let own = own.into_iter().map(|(source, destination)| MountPlan::bind(source, destination, false));
        let files = [(hosts_file, "/etc/hosts"), (resolv_conf, "/etc/resolv.conf")];
        let files = files.into_iter().filter_map(|(source, destination)| Some(MountPlan::bind(source.as_ref()?, destination, false)));
        // A relative destination is below the root, which is the task's directory in Nomad.
        let volumes = volumes.iter().map(|volume| MountPlan { destination: Path::new("/").join(&volume.destination), ..volume.clone() });
        own.chain(files).chain(device_mounts.iter().cloned()).chain(volumes).collect()
    }
}

/// A key of a driver's `config` that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct ConfigProblem {
    /// `config.command`.
    pub path: String,
    pub problem: String,
}

/// Why a task did not start.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StartError {
    /// Trying again would not help: a bad configuration, a command that does not exist.
    #[error("{0}")]
    Permanent(String),
    /// It may work later.
    #[error("{0}")]
    Transient(String),
    /// The link or the source of an image is away. The next attempt continues the download.
    #[error("{0}")]
    Unreachable(String),
    /// The disk has no space for the image.
    #[error("{0}")]
    NoRoom(String, Refusal),
}

impl StartError {
    pub fn refusal(&self) -> Option<&Refusal> {
        if let Self::NoRoom(_, refusal) = self { Some(refusal) } else { None }
    }
}

/// The network of a task whose group names no mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskNetwork {
    /// The node's own.
    Host,
    /// A loopback device only.
    None,
    /// An address on the node's bridge.
    Bridge {
        /// Labels of the group's ports that are published; inside they have the numbers that the group gives them.
        ports: Vec<String>,
        /// Labels of ports that are published, with their numbers inside.
        port_map: BTreeMap<String, u16>,
    },
    /// That of another task of the allocation.
    Task(String),
}

/// Which files the tasks of a driver see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileView {
    /// The host's. A task reaches its directories by their paths on the host.
    Host,
    /// A separate root file system, into which the task's directories are mounted.
    OwnRoot,
    /// None: the task is simulated and has no process.
    Simulated,
}

/// A kind of task.
pub trait TaskDriver: Send + Sync + 'static {
    fn name(&self) -> &'static str;

    /// Whether it can be used on this machine, and why not.
    fn fingerprint(&self) -> DriverInfo;

    /// All problems of a `config`, without looking at the machine. `${...}` may still be unresolved.
    fn check_config(&self, config: &ConfigValue) -> Vec<ConfigProblem>;

    /// The signal a stop begins with unless the task names another; may be [`OWN_STOP_SIGNAL`].
    fn default_kill_signal(&self) -> &'static str {
        "SIGINT"
    }

    fn file_view(&self) -> FileView {
        FileView::Host
    }

    /// Whether tasks run in a container image. It then fills their new volumes.
    fn has_image(&self) -> bool {
        false
    }

    /// Which network the task wants when its group names no mode. `config` is resolved.
    fn network(&self, _config: &ConfigValue) -> Result<TaskNetwork, ConfigProblem> {
        Ok(TaskNetwork::Host)
    }

    /// Returns the request of a virtual machine for its own interface. Only allocations with a bridge network can fulfil it.
    fn guest(&self, _context: &TaskContext) -> Result<Option<GuestNetwork>, StartError> {
        Ok(None)
    }

    /// Returns the request of a virtual machine for an interface on the node's LAN. It replaces that of [`Self::guest`].
    fn guest_lan(&self, _context: &TaskContext) -> Result<Option<GuestLan>, StartError> {
        Ok(None)
    }

    /// Whether the boot disk of a virtual machine exists, so that it needs no image.
    fn has_boot_disk(&self, context: &TaskContext) -> bool {
        self.has_disk(context, context.config.text("boot_disk"))
    }

    /// Whether a disk of a virtual machine exists in its volume.
    fn has_disk(&self, _context: &TaskContext, _path: &str) -> bool {
        false
    }

    /// The host's user to whom a task's directories belong, from the one that the task names; empty: the agent's. Users of an image are not the
    /// host's: their directories are given to them at the start, see `IsolationPlan::owned`.
    fn host_user<'a>(&self, named: &'a str) -> &'a str {
        named
    }

    /// Downloads and unpacks the image of a task that will start later. `None` if it has none, or if `config` has unresolved references in
    /// the image's name or credentials. The directories of `context` do not exist.
    fn prefetch<'a>(&'a self, _context: &'a TaskContext) -> BoxFuture<'a, Result<Option<Image>, StartError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The digest that the registry has for the image of a prepared start.
    fn image_digest(&self, _run_dir: &Path) -> Option<String> {
        None
    }

    /// The port that the image of a prepared start exposes, if the task has `image_port`.
    fn exposed_port(&self, _run_dir: &Path) -> Option<u16> {
        None
    }

    /// Downloads, unpacks, resolves: everything before the first instruction of the task.
    fn prepare<'a>(&'a self, context: &'a TaskContext) -> BoxFuture<'a, Result<LaunchPlan, StartError>>;
}

/// Why a task was not signalled or stopped.
#[derive(Debug, thiserror::Error)]
pub enum SignalError {
    #[error("unknown signal {0:?}")]
    UnknownSignal(String),
    /// The shim accepts connections, but hangs.
    #[error("the task's shim does not answer")]
    ShimTimedOut,
    #[error("the task's shim does not answer: {0}")]
    ShimUnreachable(io::Error),
    #[error("the virtual machine's monitor does not answer: {0}")]
    MonitorUnreachable(io::Error),
    /// The shim responded with this error.
    #[error("{0}")]
    Rejected(String),
    #[error("the task is not dead {0:?} after SIGKILL")]
    StillRunning(Duration),
}

/// A started task, whoever its parent is now.
pub trait TaskHandle: Send + Sync + 'static {
    /// The main process, while there is one.
    fn pid(&self) -> Option<u32>;

    /// Resolves when the task has ended; callable repeatedly and by several waiters.
    fn wait(&self) -> BoxFuture<'_, ExitRecord>;

    /// Sends a signal (by name, `SIGHUP`) to the main process.
    fn signal(&self, signal: &str) -> BoxFuture<'_, Result<(), SignalError>>;

    /// Sends `signal` to the main process, and SIGKILL to everything in its cgroup when it has not ended after `grace`.
    fn stop<'a>(&'a self, signal: &'a str, grace: Duration) -> BoxFuture<'a, Result<(), SignalError>>;

    fn stats(&self) -> BoxFuture<'_, Option<TaskStats>>;

    /// Runs another command beside the task.
    fn exec(&self, _request: ExecRequest) -> BoxFuture<'_, Result<ExecSession, ExecError>> {
        std::future::ready(Err(ExecError::Unsupported)).boxed()
    }

    /// The group that has all its processes. `None`: it runs without one.
    fn cgroup(&self) -> Option<&CgroupPaths> {
        None
    }

    /// `None`: the task is no virtual machine.
    fn virtual_machine(&self) -> Option<Machine> {
        None
    }

    /// The health check that its image brings.
    fn health_check(&self) -> Option<&HealthPlan> {
        None
    }

    /// Detects failures of tasks whose processes keep running. `None`: not supported. The future returns the reason, or `None` if the task has ended.
    fn failure(&self) -> Option<BoxFuture<'static, Option<String>>> {
        None
    }

    /// After the end: lets the shim go and removes cgroup, mounts and run directory. Idempotent.
    fn release(&self) -> BoxFuture<'_, ()>;
}

/// What was found of a task after the agent was away.
pub enum Recovered {
    /// It runs on; same process, no restart.
    Running(Arc<dyn TaskHandle>),
    /// It ended meanwhile; the handle still wants its `release`.
    Exited(ExitRecord, Arc<dyn TaskHandle>),
    /// Nothing is left of it (never started, or the machine was rebooted). Its traces are removed.
    Gone,
}

/// How a task ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    pub exit_code: i32,
    /// The signal's number when one ended it, else 0.
    pub signal: i32,
    pub oom_killed: bool,
    pub finished_at: Timestamp,
    /// Set when the end is known and its status is not (the shim died too, on a kernel that cannot tell).
    pub unknown: bool,
    /// The cause of `oom_killed`. The shims of releases before 0.10 do not tell it.
    #[serde(default)]
    pub oom_limit: Option<MemoryLimit>,
    /// The shim has killed the task because a lease was revoked. The shims of releases before 0.17 do not tell it.
    #[serde(default)]
    pub lease_revoked: bool,
    /// Of this start. The shims of releases before 0.17 do not tell it.
    #[serde(default)]
    pub usage: RunUsage,
    /// The main process has ended with success while others still ran. They were killed.
    #[serde(default)]
    pub has_left_processes: bool,
    /// Why a part of a run's output could not be written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_loss: Option<String>,
}

impl ExitRecord {
    pub fn is_success(&self) -> bool {
        self.exit_code == 0 && self.signal == 0 && !self.oom_killed && !self.unknown
    }
}

/// Usage of a task's cgroup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TaskStats {
    pub at: Timestamp,
    /// CPU time used since the start.
    pub cpu_user: Duration,
    pub cpu_system: Duration,
    pub cpu_total: Duration,
    pub throttled_periods: u64,
    pub throttled_time: Duration,
    /// Bytes.
    pub memory_usage: u64,
    pub memory_max_usage: u64,
    pub memory_rss: u64,
    /// Anonymous memory, and shared memory or mapped files. Other cached files are left out, because they grow up to the limit.
    pub memory_used: u64,
    pub memory_cache: u64,
    pub memory_swap: u64,
    pub pids: u64,
    /// Reported by the guest of a virtual machine.
    #[serde(default)]
    pub guest_memory: Option<GuestMemory>,
}

/// Memory as seen by a guest, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestMemory {
    pub total: u64,
    pub available: u64,
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_default_hostname_is_no_number() {
        let names = ["17007013-3834-4abc", "1700701f-3834-4abc"].map(super::default_hostname);
        assert_eq!(names, ["a70070133834", "1700701f3834"]);
    }
}
