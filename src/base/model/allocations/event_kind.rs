//! The kinds of task events that decisions depend on.
//!
//! They are Nomad's names, and are stored and sent as text, so that a server can keep events of kinds that only newer nodes know.
//!
//! Releases up to 0.16 decide by the beginnings of messages that are listed here, so these stay as they are. Later ones use
//! [`crate::event_cause`].

pub const CHECK: &str = "Check";
pub const DOWNLOADING_ARTIFACTS: &str = "Downloading Artifacts";
pub const DRIVER: &str = "Driver";
pub const HOST_VOLUME_LEFT: &str = "Host Volume Left";
pub const KILLED: &str = "Killed";
pub const KILLING: &str = "Killing";
pub const LEADER_TASK_DEAD: &str = "Leader Task Dead";
pub const MAIN_TASKS_DEAD: &str = "Main Tasks Dead";
pub const NOT_RESTARTING: &str = "Not Restarting";
pub const PAUSED: &str = "Paused";
pub const PROCESS_KILLED: &str = "Process Killed";
pub const RECEIVED: &str = "Received";
pub const RESTARTING: &str = "Restarting";
pub const RESTART_SIGNALED: &str = "Restart Signaled";
pub const RESUMED: &str = "Resumed";
pub const SHUTDOWN_DELAY: &str = "Waiting for shutdown delay";
pub const SIBLING_TASK_FAILED: &str = "Sibling Task Failed";
pub const SIGNALING: &str = "Signaling";
pub const STARTED: &str = "Started";
pub const STOPPED: &str = "Stopped";
/// The lease of one of the task's volumes has ended.
pub const SUSPENDED: &str = "Suspended";
pub const SUSPENSION_ENDED: &str = "Suspension Ended";
pub const TASK_SETUP: &str = "Task Setup";
pub const TEMPLATE: &str = "Template";
pub const TERMINATED: &str = "Terminated";
/// The hypervisor has paused a guest that cannot write. Unlike after [`PAUSED`], the node must not freeze the task.
pub const WRITES_BLOCKED: &str = "Writes Blocked";
pub const WRITES_RESUMED: &str = "Writes Resumed";

/// The `restart_reason` of [`NOT_RESTARTING`] after an error that another attempt would repeat.
pub const UNRECOVERABLE_REASON: &str = "Error was unrecoverable";

/// A detail of [`RESTARTING`]: how often the task has failed in a row. It is 0 after a reboot or a requested restart.
pub const FAILURES_DETAIL: &str = "failures";

/// The beginning of the [`DRIVER`] event that says what happens to data in a `VOLUME` of an image.
pub const IMAGE_VOLUME_MESSAGE: &str = "No volume is mounted at the image's VOLUME";

/// The same for a container whose predecessor has not sent that directory.
pub const IMAGE_VOLUME_LOST_MESSAGE: &str = "Warning: the image's VOLUME starts without the data";

/// The beginning of the event about data in that directory from a time in which two containers of an instance ran.
pub const IMAGE_VOLUME_DIVERGED_MESSAGE: &str = "Warning: during an update, a container that has ended wrote to the image's VOLUME";

/// The beginning of the failure of a canary that would hide the data in that directory.
pub const IMAGE_VOLUME_IN_USE_MESSAGE: &str = "the old container has written to the image's VOLUME";

/// The beginning of the event about a sticky disk that has not arrived.
pub const DISK_LOST_MESSAGE: &str = "Starting without the data";

/// A detail of [`CHECK`]: the check does not count for the health of its instance.
pub const IGNORED_DETAIL: &str = "ignored";

/// The detail `check` of a [`CHECK`] that is about the health check of a container.
pub const HEALTH_CHECK_CODE: &str = "healthcheck";

/// A detail of the events of a long download before a task's first start: [`DOWNLOAD_RUNNING`] or [`DOWNLOAD_ENDED`].
pub const DOWNLOAD_DETAIL: &str = "download";
pub const DOWNLOAD_RUNNING: &str = "running";
pub const DOWNLOAD_ENDED: &str = "ended";

/// A detail of [`STOPPED`]: a user has stopped the task.
pub const REQUESTED_DETAIL: &str = "requested";

/// A detail of [`PROCESS_KILLED`]: how many processes were killed since the task's start.
pub const KILLS_DETAIL: &str = "memory_kills";

/// Whether events of this kind report an action of the agent, rather than a problem.
pub fn is_routine(kind: &str) -> bool {
    is_preparation(kind)
        || matches!(
            kind,
            DRIVER
                | HOST_VOLUME_LEFT
                | KILLED
                | KILLING
                | LEADER_TASK_DEAD
                | MAIN_TASKS_DEAD
                | NOT_RESTARTING
                | PAUSED
                | RESTART_SIGNALED
                | RESUMED
                | SHUTDOWN_DELAY
                | SIBLING_TASK_FAILED
                | SIGNALING
                | STARTED
                | STOPPED
                | SUSPENDED
                | SUSPENSION_ENDED
                | WRITES_BLOCKED
                | WRITES_RESUMED
        )
}

/// Whether a running task with events of these kinds, the oldest first, is suspended.
pub fn ends_suspended<'a>(mut kinds: impl DoubleEndedIterator<Item = &'a str>) -> bool {
    kinds.rfind(|kind| matches!(*kind, STARTED | SUSPENDED | SUSPENSION_ENDED)) == Some(SUSPENDED)
}

/// Whether a running task with events of these kinds, the oldest first, is a guest that cannot write.
pub fn ends_write_blocked<'a>(mut kinds: impl DoubleEndedIterator<Item = &'a str>) -> bool {
    kinds.rfind(|kind| matches!(*kind, STARTED | WRITES_BLOCKED | WRITES_RESUMED)) == Some(WRITES_BLOCKED)
}

/// Whether events of this kind only announce a start. Lists of events hide them.
pub fn is_preparation(kind: &str) -> bool {
    matches!(kind, RECEIVED | TASK_SETUP | RESTARTING)
}
