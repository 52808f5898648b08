//! Describes the allocations of a project as containers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::RouteProbes;
use crate::View;
use pannier_model::endpoint::ServiceStatus;
use pannier_model::event_cause::EventCause;
use pannier_model::verdict::{Failure, Health, Verdict};
use pannier_model::{Allocation, Job, JobType, NodeId, Task, TaskEvent, TaskState, event_kind};
use pannier_releases::{Check, Container, ContainerState};
use pannier_scheduler::Versions;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// What is known about the main task of an allocation.
struct Report<'a> {
    row: &'a Allocation,
    settings: Option<&'a Task>,
    task: &'a TaskState,
    health: Health,
}

/// The oldest comes first. Those of a purged job with the same id are left out.
pub(super) fn containers(state: &State, job: &Job, probes: &RouteProbes, now: Timestamp) -> Vec<Container> {
    let mut rows: Vec<Arc<Allocation>> =
        state.allocations_of_job(&job.key).filter(|row| row.job.modify_index >= job.create_index).cloned().collect();
    rows.sort_by_key(|row| (row.create_index, row.id));
    let slot = |row: &Allocation| (row.group.clone(), row.index, (job.job_type == JobType::System).then_some(row.node_id));
    let newest: BTreeMap<_, u64> = rows.iter().map(|row| (slot(row), row.create_index)).collect();
    let has_hold = |id: &NodeId| state.node(*id).is_some_and(|node| node.hold.is_some());
    let with_holds: BTreeSet<NodeId> = rows.iter().map(|row| row.node_id).filter(has_hold).collect();
    let view = View(state);
    let versions = Versions::of(&view, job, &rows, None, &with_holds, now);
    let is_at_sites = job.is_project_at_sites();
    let unreported = TaskState::default();
    let mut containers = Vec::with_capacity(rows.len());
    for row in &rows {
        let group = state.specification(&row.job).and_then(|version| version.group(&row.group));
        let settings = group.and_then(|group| group.task(&row.group).or(group.tasks.first()));
        let name = settings.map_or(&row.group, |task| &task.name);
        let task = row.task_states.get(name).unwrap_or(&unreported);
        let report = Report { row, settings, task, health: state.health_of(row, now) };
        let waits_for_user = group.is_some_and(|group| group.runs_at_most_once() && !group.run_once) && report.was_interrupted();
        // A release has to start the successor, even if that has not reported yet.
        let current = if waits_for_user { ContainerState::Stopped { code: None, is_requested: false } } else { report.state() };
        // The scheduler does not link every ended allocation to its successor.
        let is_outlived = row.is_client_terminal() && (newest[&slot(row)] > row.create_index || state.is_superseded(job, row));
        let changed_at = report.last_check().map(|event| event.time).max(task.finished_at);
        containers.push(Container {
            id: row.id,
            service: row.group.clone(),
            site: if is_at_sites { state.node(row.node_id).map(|node| node.site_or_name().into()) } else { None },
            index: row.index,
            version: row.job.version,
            created_at: row.create_time,
            is_wanted: !row.is_server_terminal() && row.history.next.is_none() && !is_outlived,
            is_live: row.occupies(),
            is_canary: row.is_canary(),
            is_held: versions.is_postponed || versions.holds(row.node_id),
            is_healthy: report.health.is_healthy() && current != ContainerState::Running(Check::Starting),
            has_failed_deployment: row.health() == Some(false),
            state: current,
            failures: report.failures(),
            // A release also has to start a container that was stopped before its first run.
            started_at: task.started_at.or_else(|| task.stopped_successor()?.started_at),
            last_start: row.last_start(),
            last_change: changed_at.map(|time| time.min(row.modify_time)).unwrap_or_default().max(row.last_start()),
            digest: row.endpoints.digests.iter().find(|(own, _)| own == name).map(|(_, digest)| digest.clone()),
            causes: task.events.iter().filter_map(|event| Some((EventCause::of(event)?, event.time))).collect(),
            route: probes.route_of(state, row),
        });
    }
    containers
}

impl Report<'_> {
    /// Whether a move or the loss of its node has ended a running container.
    fn was_interrupted(&self) -> bool {
        let was_running = self.task.started_at.is_some() && self.task.stopped_successor().is_none();
        was_running && self.row.is_client_terminal() && self.row.interruption().is_some() && !self.row.desired_transition.is_requested
    }

    fn state(&self) -> ContainerState {
        let Self { row, task, .. } = *self;
        let is_silent = self.health.verdict == Verdict::Failed(Failure::NodeUnreachable);
        if is_silent && !row.is_client_terminal() && (!task.is_stopped() || task.awaits_schedule()) {
            return ContainerState::Unreachable;
        }
        ContainerState::of(row.client_status, &row.client_description, task, self.check())
    }

    fn check(&self) -> Check {
        if matches!(self.health.verdict, Verdict::Failed(Failure::CheckFails(_))) {
            return Check::Failing;
        }
        if !self.row.endpoints.passes_checks() {
            return Check::Starting;
        }
        if self.last_check().is_some() {
            return Check::Passing;
        }
        let mut blocks = self.settings.into_iter().flat_map(|task| task.config.blocks("healthcheck"));
        if !blocks.any(|block| block.texts("test").next().is_some_and(|kind| kind != "NONE")) {
            return Check::None;
        }
        // Later events may have displaced both the start and the result.
        let has_all_events = self.task.events.iter().any(|event| *event.kind == *event_kind::STARTED);
        if has_all_events { Check::Starting } else { Check::Passing }
    }

    /// The last change of a check in this run. One that only the image declares counts once it has passed: it may not suit the command.
    fn last_check(&self) -> Option<&TaskEvent> {
        let passes = |event: &TaskEvent| event.details.get("status").is_some_and(|status| **status == *ServiceStatus::Passing.name());
        let checks = || self.task.events_of_run().iter().rev().filter(|event| *event.kind == *event_kind::CHECK);
        let required = checks().find(|event| !event.details.contains_key(event_kind::IGNORED_DETAIL));
        required.or_else(|| checks().next().filter(|event| passes(event)))
    }

    fn failures(&self) -> u32 {
        // An update in place makes a working container wait for its deployment. A crash of long ago must not count then.
        if self.health.verdict == Verdict::Starting && self.health.works() {
            return 0;
        }
        self.task.failures_in_a_row().unwrap_or(self.task.restarts)
    }
}
