//! What the specification says about ending and restarting a task, resolved for this node.

use std::time::Duration;

use pannier_model::policy::{RestartMode, RestartPolicy};
use pannier_model::{Job, JobType, LifecycleHook, Task, TaskGroup};

/// The first signal of a stop if neither the task nor its driver names one.
const FALLBACK_KILL_SIGNAL: &str = "SIGINT";

/// For a task without an `ingress` block. The steps of its drain have shorter limits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// A container of a Compose project often exits until its database answers, and must then come up soon.
const PROJECT_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskPolicy {
    pub restart: RestartPolicy,
    /// The longest wait for the next interval of `restart`.
    pub longest_pause: Duration,
    /// Whether the task is also restarted after a successful exit (services and sidecars).
    pub restart_on_success: bool,
    /// Whether it then stays stopped instead, until a user restarts it.
    pub stops_on_success: bool,
    /// Whether it runs only at the times of a [schedule](pannier_model::node_schedule).
    pub has_schedule: bool,
    /// Whether only a user starts it again after a reboot.
    pub runs_at_most_once: bool,
    /// Whether it is tried again where `restart` gives up, because no other node can run it.
    pub keeps_trying: bool,
    /// Whether its exit events have its usage. Events without it are equal for many tasks, which then share their memory.
    pub records_usage: bool,
    pub kill_signal: String,
    /// Already capped by the node's maximum.
    pub kill_timeout: Duration,
    /// The time between removing the task from service discovery and its kill signal.
    pub shutdown_delay: Duration,
    /// The longest wait for requests and connections, before `shutdown_delay`. Zero: the task gets none.
    pub drain_timeout: Duration,
}

impl TaskPolicy {
    /// `driver_signal` is the driver's default kill signal, where the driver is known.
    pub fn of(job: &Job, group: &TaskGroup, task: &Task, driver_signal: Option<&str>, max_kill_timeout: Duration) -> Self {
        let restart_on_success = match &task.lifecycle {
            Some(lifecycle) => lifecycle.sidecar,
            None => !job.runs_to_end(group),
        };
        let kill_signal = if task.kill_signal.is_empty() { driver_signal.unwrap_or(FALLBACK_KILL_SIGNAL) } else { &*task.kill_signal };
        let mut restart = task.restart.clone().unwrap_or_else(|| group.restart.clone());
        if task.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.hook == LifecycleHook::Poststop) {
            // The allocation is ending: its poststop task is not retried beyond its attempts.
            restart.mode = RestartMode::Fail;
        }
        // Any task may take part in a request. Sidecars are stopped last, so they wait only for their own services.
        let routed = group.ingresses().filter(|routed| !task.is_sidecar() || routed.task.is_some_and(|owner| owner.name == task.name));
        let has_clients = match task.is_sidecar() {
            true => task.services.iter().any(|service| !service.port_label.is_empty()),
            false => group.all_services().any(|service| !service.port_label.is_empty()) || group.aliases().next().is_some(),
        };
        Self {
            longest_pause: if job.project().is_some() { PROJECT_PAUSE.max(restart.delay) } else { Duration::MAX },
            restart,
            restart_on_success,
            stops_on_success: restart_on_success && task.stops_on_success(),
            has_schedule: task.node_schedule().is_some(),
            runs_at_most_once: group.runs_at_most_once(),
            keeps_trying: false,
            records_usage: job.job_type.is_batch(),
            drain_timeout: routed.map(|routed| routed.ingress.drain_timeout).max().unwrap_or(if has_clients {
                DRAIN_TIMEOUT
            } else {
                Duration::ZERO
            }),
            kill_signal: kill_signal.to_owned(),
            kill_timeout: task.kill_timeout.min(max_kill_timeout),
            // Sidecars are stopped after the other tasks, which have already waited for the group's delay.
            shutdown_delay: if task.is_sidecar() { task.shutdown_delay } else { task.shutdown_delay.max(group.shutdown_delay) },
        }
    }
}

/// Whether another instance of the group may serve while one stops.
pub fn has_replicas(job: &Job, group: &TaskGroup) -> bool {
    job.job_type == JobType::System || group.max_scaled_count() > 1 || group.update.as_ref().is_some_and(|update| update.canary > 0)
}
