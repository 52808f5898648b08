//! `schedule` in the `config` of a container: each node of a system job runs the task at these times, by its own clock.
//!
//! Between two runs, the task is [stopped](TaskState::is_stopped) while its allocation goes on. Its latest stop event records up to when
//! the schedule has been dealt with, so the journal and the servers need no further field. A node before 0.18 refuses the unknown key.

use std::collections::BTreeMap;

use crate::task_event::EventBody;
use crate::{Allocation, ConfigValue, Task, TaskEvent, TaskGroup, TaskState, Text, event_kind};
use pannier_util::clock::Timestamp;
use pannier_util::cron;

/// The kind of the event that follows a run that has failed, or could not start.
pub const RUN_FAILED: &str = "Run Failed";

/// A detail of [`event_kind::STOPPED`]: the times up to this one are dealt with. It counts nanoseconds by the node's wall clock.
const SETTLED_DETAIL: &str = "schedule_settled";

#[derive(Clone, Copy, Debug)]
pub struct NodeSchedule<'a>(&'a ConfigValue);

impl<'a> NodeSchedule<'a> {
    pub fn crons(self) -> impl Iterator<Item = &'a str> {
        self.0.texts("crons")
    }

    /// `None`: that of the node applies.
    pub fn time_zone(self) -> Option<&'a str> {
        Some(self.0.text("time_zone")).filter(|zone| !zone.is_empty())
    }

    /// The first time after `after`. `None`: there is no further one.
    pub fn next_after(self, after: Timestamp, default_zone: &str) -> Option<Timestamp> {
        cron::next_of_all(self.crons(), self.time_zone().unwrap_or(default_zone), after).ok().flatten()
    }
}

impl Task {
    pub fn node_schedule(&self) -> Option<NodeSchedule<'_>> {
        let is_container = matches!(&*self.driver, "docker" | "podman");
        if !is_container {
            return None;
        }
        self.config.blocks("schedule").first().map(NodeSchedule)
    }
}

impl TaskGroup {
    pub fn has_node_schedule(&self) -> bool {
        self.tasks.iter().any(|task| task.node_schedule().is_some())
    }
}

/// The event with which a task begins to wait for the first time after `settled`.
pub fn waiting_event(time: Timestamp, settled: Timestamp, message: &str) -> TaskEvent {
    let details = BTreeMap::from([(Text::from(SETTLED_DETAIL), Text::from(settled.0.to_string()))]);
    let body = EventBody { kind: event_kind::STOPPED.into(), message: message.into(), details, fails_task: false };
    TaskEvent { time, body: body.into() }
}

impl TaskState {
    /// Up to when the schedule was dealt with at the task's latest stop. `None` if a user has stopped it, or if it has no schedule.
    pub fn schedule_settled_at(&self) -> Option<Timestamp> {
        let stop = self.events.iter().rfind(|event| *event.kind == *event_kind::STOPPED)?;
        stop.details.get(SETTLED_DETAIL)?.parse().ok().map(Timestamp)
    }

    /// Whether it waits for its next run. That counts as healthy.
    pub fn awaits_schedule(&self) -> bool {
        self.is_stopped() && self.schedule_settled_at().is_some()
    }

    /// The event about the failure of its latest scheduled run, until another run has ended.
    pub fn failed_run(&self) -> Option<&TaskEvent> {
        let latest = self.events.iter().rfind(|event| matches!(&*event.kind, RUN_FAILED | event_kind::TERMINATED))?;
        (*latest.kind == *RUN_FAILED).then_some(latest)
    }
}

impl Allocation {
    pub fn awaits_schedule(&self) -> bool {
        !self.is_terminal() && self.task_states.values().any(TaskState::awaits_schedule)
    }
}
