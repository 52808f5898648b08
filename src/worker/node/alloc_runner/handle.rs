//! The interface to an allocation's runner: the messages that it accepts, and the state that it publishes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot, watch};

use super::checks::{CheckKey, CheckView};
use super::turn_requests::TurnResponse;
use super::usage_sources::UsageSources;
use crate::error::NodeError;
use crate::task_runner::Control;
use crate::task_runner::launch::{LaunchOutcome, TaskFacts};
use crate::tasks::checks::Finding;
use crate::tasks::templates::{ChangeAction, ChangeScript, Freshness};
use pannier_model::event_cause::EventCause;
use pannier_model::memory_limit::MemoryLimit;
use pannier_model::{AllocClientStatus, AllocId, MebiBytes, TaskState, Text};
use pannier_rpc::Assignment;
use pannier_runtime::driver::{ExitRecord, LaunchEvent, TaskHandle, TaskStats};
use pannier_util::clock::Timestamp;

pub enum AllocMessage {
    /// The newest assignment from the servers.
    Assign(Assignment),
    /// The servers have confirmed the allocation, or it may run without them, and there are free resources. Waiting tasks may start.
    MayStart,
    /// The tasks may not start yet. Their events say why.
    Wait(String),
    /// End every task. Their events contain the reason.
    Stop(String),
    /// End every task until the machine has booted again.
    Halt,
    /// End every task, then remove its directories and its journal entry.
    Forget,
    /// A network has got its cluster address, which is reported before the task starts.
    Addressed,
    /// The versions of variables that this node uses have changed.
    VersionsChanged,
    /// Leave the tasks as they are and end the loop.
    Detach,
    /// Restart one `task`, or all running tasks. With `all`, also those that have ended, in their usual order.
    Restart {
        task: Option<String>,
        all: bool,
        reply: oneshot::Sender<Result<(), NodeError>>,
    },
    /// Stop, pause or resume all tasks.
    Control {
        control: Control,
        reply: oneshot::Sender<Result<(), NodeError>>,
    },
    /// Take over the anonymous volumes of this allocation, which has ended when the tasks may start.
    InheritVolumes(AllocId),
    /// The allocation is a canary that will replace this one.
    RunsBeside(AllocId),
    /// Add an event to a task.
    Warn {
        task: Text,
        cause: EventCause,
        message: String,
    },
    /// The anonymous volumes are with this allocation, and not with the direct predecessor.
    FetchVolumesFrom(AllocId),
    Signal {
        task: Option<String>,
        signal: String,
        reply: oneshot::Sender<Result<(), NodeError>>,
    },
    Stats {
        reply: oneshot::Sender<BTreeMap<Text, TaskStats>>,
    },
    /// Return the handle of a running task. The name can be left out if the allocation has only one task.
    Handle {
        task: Option<String>,
        reply: oneshot::Sender<Result<Arc<dyn TaskHandle>, NodeError>>,
    },
    /// The disk space that the allocation uses, and its limit.
    DiskUsage {
        used: MebiBytes,
        limit: MebiBytes,
        /// Whether the kernel enforces the limit.
        is_held: bool,
        /// Whether the disk is nearly full.
        is_low: bool,
    },
    /// The kernel has killed `total` processes of the run of this task that began at `started_at`.
    MemoryKills {
        task: Text,
        started_at: Option<Timestamp>,
        total: u64,
        limit: MemoryLimit,
    },
    Checks {
        reply: oneshot::Sender<Vec<CheckView>>,
    },
    RoutedPorts {
        reply: oneshot::Sender<std::collections::BTreeSet<std::net::SocketAddr>>,
    },
    /// Ignore the running probes, and begin the next ones at this time. Frozen tasks cannot answer them.
    PostponeChecks(Timestamp),
    /// Whether the lease of one of its volumes has ended.
    Suspended(bool),
    /// The result of a health check.
    Checked {
        key: CheckKey,
        probe: tokio::task::Id,
        finding: Finding,
    },
    /// The servers' answer to the request for a turn to restart.
    Turn {
        id: u64,
        response: TurnResponse,
    },
    /// A report about one start of a task.
    Task {
        task: Text,
        start: u64,
        report: TaskReport,
    },
}

pub enum TaskReport {
    /// An event of the driver during the launch.
    Progress(LaunchEvent),
    Launched(LaunchOutcome),
    /// The properties of a task that an earlier agent started.
    Described(Box<TaskFacts>),
    /// Whether a template with `change_mode = "restart"` has another text than the task started with.
    Outdated(Freshness),
    /// The file of a template or a token has changed.
    TemplateChanged(ChangeAction),
    /// The script of a template has ended. `None` means success.
    ScriptEnded {
        script: ChangeScript,
        problem: Option<String>,
    },
    Exited(ExitRecord),
    /// The ingress has no more requests in flight to the task.
    Drained,
    /// The task has failed although its process is running.
    Failing(String),
    StopFailed(String),
    /// The network that the task shares with another group was replaced.
    NetworkReplaced,
}

/// The state of a runner for other parts of the node.
#[derive(Clone, Debug, PartialEq)]
pub struct AllocView {
    pub assignment: Assignment,
    pub client_status: AllocClientStatus,
    pub task_states: BTreeMap<Text, TaskState>,
    /// The directories in which drivers store data outside of the allocation's directory.
    pub run_dirs: Vec<PathBuf>,
    pub usage_sources: UsageSources,
    /// The checks of the tasks that run now are satisfied.
    pub passes_checks: bool,
    /// All tasks have ended, and none will start again.
    pub over: bool,
}

impl AllocView {
    /// Whether any of its tasks has ever run on this node.
    pub fn has_started(&self) -> bool {
        self.task_states.values().any(|state| state.started_at.is_some())
    }
}

/// Sends messages to a runner. Dropping the handle does not stop the runner.
#[derive(Clone)]
pub struct AllocRunnerHandle {
    pub(super) messages: mpsc::UnboundedSender<AllocMessage>,
    pub(super) view: watch::Receiver<Arc<AllocView>>,
    /// Locked while the runner removes the allocation's networks.
    pub(super) network_removal: Arc<tokio::sync::Mutex<()>>,
}

impl AllocRunnerHandle {
    /// If the runner has ended, the message is dropped, and with it the channel for the reply.
    pub fn send(&self, message: AllocMessage) {
        let _ = self.messages.send(message);
    }

    pub fn view(&self) -> AllocView {
        AllocView::clone(&self.shared_view())
    }

    /// Like [`Self::view`], without a copy.
    pub fn shared_view(&self) -> Arc<AllocView> {
        Arc::clone(&self.view.borrow())
    }

    /// Resolves when all tasks have ended.
    pub async fn over(&mut self) {
        let _ = self.view.wait_for(|view| view.over).await;
    }

    /// Resolves when all tasks have ended, and their networks are removed.
    pub async fn released(&mut self) {
        self.over().await;
        drop(self.network_removal.lock().await);
    }

    /// Resolves when the runner's loop has ended.
    pub async fn ended(&self) {
        self.messages.closed().await;
    }
}
