//! What a task's events say: whether it is in a crash loop, and why it has ended.

use std::time::Duration;

use pannier_model::allocation::{TaskRunState, TaskState};
use pannier_model::endpoint::ServiceStatus;
use pannier_model::event_cause::EXIT_MESSAGE_DETAIL;
use pannier_model::memory_limit::MemoryLimit;
use pannier_model::verdict::Failure;
use pannier_model::{Allocation, Job, TaskEvent, Text, event_kind};
use pannier_util::clock::Timestamp;

/// A task counts as restarting for at most this time after its last restart.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// The shortest such time, for a task whose earlier run was much shorter, or was no part of a series of crashes.
const MIN_STABLE_AFTER: Duration = Duration::from_secs(10);

/// The task of an instance that keeps ending and being restarted. With several, the one that was restarted most often.
pub(super) fn restarting_task<'a>(row: &'a Allocation, failure: Option<&Failure>, now: Timestamp) -> Option<(&'a Text, &'a TaskState)> {
    row.task_states.iter().filter(|(name, _)| is_restarting(row, name, failure, now)).max_by_key(|(_, state)| state.restarts)
}

/// When a task that waits for its restart is started.
pub fn next_start(state: &TaskState) -> Option<Timestamp> {
    let event = state.events.last().filter(|event| &*event.kind == event_kind::RESTARTING)?;
    let delay = event.details.get("start_delay")?.parse().ok()?;
    Some(event.time + Duration::from_nanos(delay))
}

/// Whether a task of the allocation keeps ending and being restarted. `failure` is that of the allocation's verdict.
pub fn is_restarting(row: &Allocation, task: &str, failure: Option<&Failure>, now: Timestamp) -> bool {
    let Some(state) = row.task_states.get(task) else { return false };
    let has_crashed = matches!(failure, Some(Failure::Crashed(name)) if **name == *task);
    state.is_retrying() || (has_crashed && !state.failed && halt(state).is_none()) || is_in_crash_loop(row, state, now)
}

/// Whether the task is likely to crash again. With a short observation time, its verdict is "healthy" between two crashes.
fn is_in_crash_loop(row: &Allocation, state: &TaskState, now: Timestamp) -> bool {
    let is_recent = || state.last_restart.is_some_and(|at| now.since(at) < STABLE_AFTER) && !has_recovered(row, state, now);
    // One restart after a restart request or a reboot is expected. Further ones are failures.
    let was_expected = || {
        let request =
            state.events.iter().rposition(|event| &*event.kind == event_kind::RESTART_SIGNALED || event.details.contains_key("lost"));
        request.is_some_and(|request| state.events[request..].iter().filter(|event| &*event.kind == event_kind::RESTARTING).count() <= 1)
    };
    state.restarts > 0
        && !state.failed
        && state.failures_in_a_row() != Some(0)
        && halt(state).is_none()
        && !state.is_stopped()
        && state.state != TaskRunState::Dead
        && (state.state == TaskRunState::Pending || is_recent())
        && !was_expected()
}

/// The event of a task that was stopped because its machine goes down, and starts again after the boot.
pub(super) fn halt(state: &TaskState) -> Option<&TaskEvent> {
    state.events.last().filter(|event| state.state == TaskRunState::Pending && &*event.kind == event_kind::KILLING)
}

/// The events before the task's last start, and those from that start on.
fn split_at_start(state: &TaskState) -> (&[TaskEvent], &[TaskEvent]) {
    let start = state.events.iter().rposition(|event| &*event.kind == event_kind::STARTED);
    state.events.split_at(start.unwrap_or(state.events.len()))
}

/// Whether a restarted task works again: its checks have passed since its start, or it has run clearly longer than before.
fn has_recovered(row: &Allocation, state: &TaskState, now: Timestamp) -> bool {
    let (earlier, current) = split_at_start(state);
    let newest = |events: &[TaskEvent], kind: &str| events.iter().rfind(|event| *event.kind == *kind).map(|event| event.time);
    let Some(start) = current.first().filter(|_| newest(current, event_kind::TERMINATED).is_none()) else { return false };
    let services = &row.endpoints.services;
    if !row.endpoints.unready_tasks.is_empty() || services.iter().any(|service| service.status != ServiceStatus::Passing) {
        return false;
    }
    if !services.is_empty() && newest(current, event_kind::CHECK).is_some() {
        return true;
    }
    let earlier_run =
        newest(earlier, event_kind::TERMINATED).zip(newest(earlier, event_kind::STARTED)).map(|(end, start)| end.since(start));
    let needed = |run: Duration| if run >= STABLE_AFTER { MIN_STABLE_AFTER } else { MIN_STABLE_AFTER.max(run * 2) };
    earlier_run.is_some_and(|run| now.since(start.time) >= needed(run))
}

/// Whether the event says what a task waits for before its start.
pub(super) fn waits(event: &TaskEvent) -> bool {
    [event_kind::TEMPLATE, event_kind::DRIVER, event_kind::DOWNLOADING_ARTIFACTS].contains(&&*event.kind)
}

/// The reason for the task's last exit or failure, as text for users.
pub(crate) fn cause(state: &TaskState, job: Option<&Job>) -> Option<String> {
    // What happened since a running task was started is not the cause of its restart.
    let events = if state.state == TaskRunState::Running { split_at_start(state).0 } else { &state.events };
    let event = events.iter().rfind(|event| is_cause(event))?;
    Some(describe_cause(event, job))
}

/// The last exit, failed start or failed check among the events, as text for users.
pub(crate) fn last_failure(events: &[TaskEvent], job: Option<&Job>) -> Option<String> {
    let is_failed_check = |event: &TaskEvent| {
        let status = event.details.get("status");
        *event.kind == *event_kind::CHECK && status.is_some_and(|status| **status == *ServiceStatus::Critical.name())
    };
    let event = events.iter().rfind(|event| is_failed_check(event) || is_cause(event))?;
    Some(if is_failed_check(event) { event.message.to_string() } else { describe_cause(event, job) })
}

fn is_cause(event: &TaskEvent) -> bool {
    !event_kind::is_routine(&event.kind) && &*event.kind != event_kind::CHECK
}

fn describe_cause(event: &TaskEvent, job: Option<&Job>) -> String {
    if &*event.kind != event_kind::TERMINATED {
        return format!("{}: {}", event.kind, event.message);
    }
    let detail = |key: &str| event.details.get(key).map(|value| &**value).filter(|value| !value.is_empty());
    if let Some(message) = detail(EXIT_MESSAGE_DETAIL) {
        return message.to_owned();
    }
    let (setting, advice_after_exit) = match job {
        Some(job) if job.is_image_run() => ("`MemoryMB`", ""),
        Some(job) if job.project().is_some() || job.one_off_of().is_some() => ("`mem_limit`", ""),
        _ => ("`memory` in its `resources`", "; a program that is to end needs `type = \"batch\"`"),
    };
    match (detail("oom_killed"), detail("signal"), detail("exit_code")) {
        (Some("true"), ..) => match MemoryLimit::of(event) {
            Some(MemoryLimit::Task) => format!("it was killed because it used more memory than its limit; raise {setting}"),
            Some(MemoryLimit::Node) => {
                "it was killed because its node had no memory left for tasks; move work away, or add memory".to_owned()
            }
            None => format!("it was killed for lack of memory; raise {setting}, unless its node is short of memory"),
        },
        (_, Some(signal), _) if signal != "0" => format!("it was ended by signal {signal}"),
        (.., Some("0")) => format!("it ended by itself with exit code 0{advice_after_exit}"),
        (.., Some(code)) => format!("it ended with exit code {code}"),
        _ => event.message.to_string(),
    }
}
