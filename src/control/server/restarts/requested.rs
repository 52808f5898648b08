//! The steps of a restart that a user has asked for. They are pure functions of the state and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Refusal;
use super::admission::{Queue, Situation, admit};
use crate::View;
use pannier_model::restart::{Cause, Phase, Restart, RestartOptions, RestartStatus, RestartedInstance, Slot, Wait};
use pannier_model::verdict::{Failure, Observation, Verdict};
use pannier_model::{
    AllocClientStatus, AllocId, Allocation, EvalStatus, Job, JobType, NodeStatus, TaskRunState, TaskState, Text, event_kind,
};
use pannier_scheduler::budget::Judge;
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// How long after the end of an instance its replacement may lack a place.
const PLACEMENT_TIME: Duration = Duration::from_secs(5);

pub struct Step {
    pub restart: Restart,
    /// The instances whose turn it is, and that have not begun to restart.
    pub orders: Vec<AllocId>,
    /// When something may change without a change of the state.
    pub next: Option<Timestamp>,
}

/// What has become of an order.
enum Progress {
    Unanswered,
    /// It is unanswered after `healthy_deadline`. That halts the restart, until the node takes the order.
    Overdue,
    /// With the time at which it may be healthy.
    Starting(Option<Timestamp>),
    Failed(AllocId, Failure),
    Ended(Phase),
}

pub(super) fn start(state: &State, job: &Job, options: &RestartOptions, now: Timestamp) -> Result<Restart, Refusal> {
    let id = job.key.id.clone();
    if let Some(unknown) = options.groups.iter().find(|name| job.group(name).is_none()) {
        return Err(Refusal::UnknownGroup(id, unknown.clone()));
    }
    if let Some(unknown) = options.tasks.iter().find(|name| job.groups.iter().all(|group| group.task(name).is_none())) {
        return Err(Refusal::UnknownTask(id, unknown.clone()));
    }
    let view = View(state);
    let judge = Judge::new(&view, job, now);
    let candidates = state.allocations_of_job(&job.key).filter(|allocation| !judge.is_abandoned_canary(allocation));
    let chosen = candidates.filter(|allocation| is_chosen(state, job, options, allocation));
    let mut instances: Vec<_> = chosen
        .map(|allocation| RestartedInstance { alloc: allocation.id, slot: Slot::of(job, allocation), phase: Phase::Waiting })
        .collect();
    if instances.is_empty() || job.stop {
        return Err(Refusal::NothingRuns(id));
    }
    let mut nodes = instances.iter().filter_map(|instance| state.node(state.allocation(instance.alloc)?.node_id));
    if options.reschedules
        && let Some(outdated) = nodes.find(|node| node.is_outdated())
    {
        return Err(Refusal::OutdatedNode(outdated.name.clone()));
    }
    if options.in_order {
        instances.sort_by_key(|instance| options.groups.iter().position(|group| *group == instance.slot.group));
    }
    Ok(Restart { options: options.clone(), instances, ..Restart::new(job.key.clone(), Cause::Request, now) })
}

fn is_chosen(state: &State, job: &Job, options: &RestartOptions, allocation: &Allocation) -> bool {
    let is_named = options.groups.is_empty() || options.groups.contains(&allocation.group);
    let is_on_named_node = options.nodes.is_empty() || options.nodes.contains(&allocation.node_id);
    let can_start = match allocation.client_status {
        AllocClientStatus::Running => true,
        // Nothing replaces it, so it restarts when its node is back. In a restart in order, it would delay all later groups.
        AllocClientStatus::Unknown => job.job_type == JobType::System && !options.in_order,
        AllocClientStatus::Failed => is_wanted(state, job, &Slot::of(job, allocation)),
        _ => false,
    };
    is_named && is_on_named_node && can_start && is_due(job, options, allocation)
}

/// Whether there is something to restart. The restart would halt at a failed instance of a service, so that gets another try.
fn is_due(job: &Job, options: &RestartOptions, allocation: &Allocation) -> bool {
    if job.group(&allocation.group).is_some_and(pannier_model::TaskGroup::has_node_schedule) && !allocation.is_terminal() {
        return false;
    }
    if !allocation.is_current() || allocation.is_stopped_in_place() {
        return false;
    }
    // Only the update can replace an instance of a group that the job no longer has.
    if options.reschedules && job.group(&allocation.group).is_none() {
        return false;
    }
    if !allocation.is_terminal() {
        return options.tasks.is_empty() || named_tasks(options, allocation).next().is_some();
    }
    let group = job.group(&allocation.group).filter(|group| !job.runs_to_end(group));
    group.is_some_and(|group| options.tasks.is_empty() || options.tasks.iter().any(|task| group.task(task).is_some()))
}

/// The tasks of the allocation that the user has named, and that have started and not ended.
pub fn named_tasks<'a>(options: &'a RestartOptions, allocation: &'a Allocation) -> impl Iterator<Item = &'a Text> {
    let runs =
        |name: &&Text| allocation.task_states.get(name).is_some_and(|task| task.started_at.is_some() && task.state != TaskRunState::Dead);
    options.tasks.iter().filter(runs)
}

fn is_wanted(state: &State, job: &Job, slot: &Slot) -> bool {
    let has_node = slot.node.is_none_or(|id| state.node(id).is_some_and(|node| node.is_placeable()));
    has_node && job.group(&slot.group).is_some_and(|group| slot.index < group.count)
}

pub fn step(situation: Situation<'_>, restart: &Restart) -> Step {
    let mut step = Step { restart: Restart { wait: None, ..restart.clone() }, orders: Vec::new(), next: None };
    step.follow_orders(situation, restart);
    let group = current_group(&step.restart).cloned();
    if group.as_ref() != current_group(restart) {
        // Each group passes the stages by itself.
        step.restart.approved_stage = 0;
    }
    let has_batch = |restart: &Restart| ordered(restart).next().is_some();
    if has_batch(&step.restart) {
        return step;
    }
    let waiting = step.restart.instances.iter().filter(|instance| instance.phase == Phase::Waiting);
    let waiting = waiting.filter(|instance| group.as_ref().is_none_or(|group| *group == instance.slot.group));
    let waiting: BTreeSet<AllocId> = waiting.map(|instance| instance.alloc).collect();
    if waiting.is_empty() {
        step.restart.status = RestartStatus::Complete;
    } else if has_batch(restart) {
        // The next step no longer sees the permits of this batch.
        step.restart.batch_ended_at = Some(situation.now);
    } else if !step.pauses(situation.now) {
        step.start_batch(situation, waiting, restart.wait.clone());
    }
    step
}

/// The group whose turn it is, if the groups restart in order.
pub fn current_group(restart: &Restart) -> Option<&Text> {
    let first_open = restart.instances.iter().find(|instance| matches!(instance.phase, Phase::Waiting | Phase::Ordered { .. }))?;
    restart.options.in_order.then_some(&first_open.slot.group)
}

/// Whether the group has a single instance that [`Restart::is_unobserved`] applies to. A replica counts even if it does not run.
fn is_unobserved(Situation { state, job, .. }: Situation<'_>, restart: &Restart, group: &Text) -> bool {
    if !restart.is_unobserved(group) || job.group(group).is_some_and(|group| group.count > 1) {
        return false;
    }
    let instances = state.allocations_of_job(&job.key).filter(|allocation| allocation.group == *group && allocation.is_current());
    let slots: BTreeSet<Slot> = instances.map(|allocation| Slot::of(job, allocation)).collect();
    slots.len() <= 1
}

/// The instances of the current batch.
pub fn ordered(restart: &Restart) -> impl Iterator<Item = AllocId> {
    restart.instances.iter().filter(|instance| matches!(instance.phase, Phase::Ordered { .. })).map(|instance| instance.alloc)
}

impl Step {
    fn follow_orders(&mut self, situation: Situation<'_>, before: &Restart) {
        let Situation { state, job, now, .. } = situation;
        let view = View(state);
        let judge = Judge::new(&view, job, now);
        let wanted = state.allocations_of_job(&job.key).filter(|allocation| !allocation.is_server_terminal());
        // A canary has the slot of the instance that it was meant to replace.
        let mut newest: Vec<_> = wanted.filter(|allocation| !judge.is_abandoned_canary(allocation)).collect();
        newest.sort_by_key(|allocation| allocation.create_index);
        let newest: BTreeMap<Slot, &Allocation> = newest.into_iter().map(|allocation| (Slot::of(job, allocation), &**allocation)).collect();
        let Restart { instances, options, wait, .. } = &mut self.restart;
        for instance in instances {
            let own = state.allocation(instance.alloc);
            let progress = match instance.phase {
                Phase::Waiting | Phase::Ordered { .. } if own.is_some_and(|own| judge.is_abandoned_canary(own)) => {
                    Progress::Ended(Phase::Skipped)
                }
                Phase::Waiting if own.is_none_or(|own| !is_due(job, options, own)) => Progress::Ended(Phase::Skipped),
                Phase::Ordered { at, start } => {
                    let is_unobserved = is_unobserved(situation, before, &instance.slot.group);
                    Order { situation, options, instance, at, start, is_unobserved }.progress(newest.get(&instance.slot).copied())
                }
                _ => continue,
            };
            match progress {
                Progress::Unanswered => self.orders.push(instance.alloc),
                Progress::Overdue => {
                    self.orders.push(instance.alloc);
                    wait.get_or_insert(Wait::Failure { alloc: instance.alloc, failure: Failure::Overdue });
                }
                Progress::Starting(at) => self.next = self.next.into_iter().chain(at).min(),
                Progress::Failed(alloc, failure) => _ = wait.get_or_insert(Wait::Failure { alloc, failure }),
                Progress::Ended(phase) => instance.phase = phase,
            }
        }
    }

    /// Whether the pause after the last batch still lasts.
    fn pauses(&mut self, now: Timestamp) -> bool {
        let Some(ended_at) = self.restart.batch_ended_at else { return false };
        if self.restart.options.asks {
            self.restart.wait = Some(Wait::Confirmation);
            return true;
        }
        let lasts = now.waited_since(ended_at) < self.restart.options.batch_wait;
        self.next = lasts.then(|| ended_at + self.restart.options.batch_wait);
        lasts
    }

    fn start_batch(&mut self, situation: Situation<'_>, waiting: BTreeSet<AllocId>, last_wait: Option<Wait>) {
        let restart = &mut self.restart;
        let is_unobserved = current_group(restart).is_some_and(|group| is_unobserved(situation, restart, group));
        let is_reachable = |id: &AllocId| situation.state.allocation(*id).is_some_and(|own| !situation.state.is_suspect(own));
        let granted = if is_unobserved {
            waiting
        } else if restart.options.is_forced && waiting.iter().any(is_reachable) {
            waiting.into_iter().filter(is_reachable).collect()
        } else {
            let batch_size = Some(restart.options.batch_size.of(restart.instances.len()));
            let queue = Queue {
                waiting,
                urgent: BTreeSet::new(),
                changes: Default::default(),
                since: restart.started_at,
                may_grow: false,
                batch_size,
                last_wait,
            };
            let admission = admit(situation, restart, &queue);
            restart.wait = admission.wait;
            restart.approved_stage = admission.open_stage;
            self.next = admission.next;
            admission.granted.into_iter().collect()
        };
        for instance in restart.instances.iter_mut().filter(|instance| granted.contains(&instance.alloc)) {
            let start = situation.state.allocation(instance.alloc).and_then(|allocation| checksum_of_starts(allocation));
            instance.phase = Phase::Ordered { at: situation.now, start };
        }
        self.orders.extend(granted);
    }
}

/// A number that changes when a task starts, or begins a restart. The latest of these times may stay the same after the node's clock was
/// set back, and the order would be repeated without end.
fn checksum_of_starts(allocation: &Allocation) -> Option<i64> {
    let events = allocation.task_states.values().flat_map(TaskState::events_of_run);
    let signals = events.filter(|event| *event.kind == *event_kind::RESTART_SIGNALED).map(|event| event.time);
    let starts = allocation.task_states.values().flat_map(|task| [task.started_at, task.last_restart]).flatten();
    starts.chain(signals).map(|time| time.0).reduce(i64::wrapping_add)
}

/// Whether each task has started since its latest signal to restart. It may have ended again.
fn has_started_again(allocation: &Allocation) -> bool {
    allocation.task_states.values().filter(|task| task.started_at.is_some() || task.restarts > 0).all(|task| {
        let latest = task.events.iter().rfind(|event| matches!(&*event.kind, event_kind::STARTED | event_kind::RESTART_SIGNALED));
        latest.map_or(task.state == TaskRunState::Running, |event| *event.kind == *event_kind::STARTED)
    })
}

/// An instance whose turn has come.
struct Order<'a> {
    situation: Situation<'a>,
    options: &'a RestartOptions,
    instance: &'a RestartedInstance,
    at: Timestamp,
    start: Option<i64>,
    is_unobserved: bool,
}

impl Order<'_> {
    /// `newest` is the latest wanted allocation in the instance's slot.
    fn progress(&self, newest: Option<&Allocation>) -> Progress {
        let original = self.situation.state.allocation(self.instance.alloc).map(|allocation| &**allocation);
        let replacement = newest.filter(|new| original.is_none_or(|old| new.create_index > old.create_index));
        match (original, replacement) {
            (Some(own), _) if own.is_current() => self.progress_in_place(own),
            (_, Some(replacement)) => self.judge(replacement),
            (Some(own), None) if own.ran_successfully() && !own.is_server_terminal() => Progress::Ended(Phase::Done),
            (_, None) => self.await_replacement(original),
        }
    }

    fn progress_in_place(&self, own: &Allocation) -> Progress {
        let Situation { state, job, now, .. } = self.situation;
        let transition = own.desired_transition;
        if transition.migrate || transition.force_reschedule {
            return self.await_replacement(Some(own));
        }
        let has_begun = !self.options.reschedules && checksum_of_starts(own) != self.start;
        if has_begun && self.is_unobserved && has_started_again(own) {
            return Progress::Ended(Phase::Done);
        }
        if has_begun || !is_due(job, self.options, own) || (state.is_suspect(own) && !own.is_terminal()) {
            return self.judge(own);
        }
        let deadline = self.observation(own).map_or(Duration::MAX, |observation| observation.healthy_deadline);
        let began = state.node(own.node_id).map_or(self.at, |node| node.status_updated_at.max(self.at));
        if now.since(began) >= deadline { Progress::Overdue } else { Progress::Unanswered }
    }

    fn await_replacement(&self, original: Option<&Allocation>) -> Progress {
        let Situation { state, job, now, .. } = self.situation;
        let node = self.instance.slot.node.and_then(|id| state.node(id));
        if node.is_some_and(|node| node.status != NodeStatus::Ready) {
            return Progress::Failed(self.instance.alloc, Failure::NodeUnreachable);
        }
        if !is_wanted(state, job, &self.instance.slot) {
            return Progress::Ended(Phase::Skipped);
        }
        let is_late = original.is_none_or(|old| !old.occupies() && now.waited_since(old.modify_time) >= PLACEMENT_TIME);
        let is_open = state
            .evaluations_of_job(&job.key)
            .any(|evaluation| evaluation.status == EvalStatus::Pending && evaluation.wait_until.is_none());
        if is_late && !is_open { Progress::Failed(self.instance.alloc, Failure::NotReplaced) } else { Progress::Starting(None) }
    }

    fn judge(&self, allocation: &Allocation) -> Progress {
        let Situation { state, now, .. } = self.situation;
        let health = state.health_of(allocation, now);
        // This limit holds even if the node's clock is behind.
        let least = self.observation(allocation).map_or(Duration::ZERO, |observation| observation.min_healthy_time);
        let since = self.at.max(allocation.last_start());
        match health.verdict {
            Verdict::Failed(Failure::Suspended(_)) => Progress::Starting(None),
            Verdict::Failed(failure) => Progress::Failed(allocation.id, failure),
            Verdict::Starting => Progress::Starting(health.changes_at),
            Verdict::Healthy if now.waited_since(since) < least => Progress::Starting(Some(since + least)),
            Verdict::Stopped if self.has_server_quit(allocation) => Progress::Failed(allocation.id, Failure::Ended),
            Verdict::Healthy | Verdict::Stopped => Progress::Ended(Phase::Done),
        }
    }

    /// Whether a container that should serve clients has ended by itself, and is not restarted.
    fn has_server_quit(&self, allocation: &Allocation) -> bool {
        let has_quit = allocation.task_states.values().any(|task| task.is_stopped() && !task.is_stopped_on_request());
        has_quit && self.situation.job.group(&allocation.group).is_some_and(pannier_model::TaskGroup::is_server)
    }

    fn observation(&self, allocation: &Allocation) -> Option<Observation> {
        self.situation.state.specification(&allocation.job)?.group(&allocation.group).map(Observation::of_restart)
    }
}
