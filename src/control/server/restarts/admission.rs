//! Decides which of the instances that wait for a restart may stop now. It is a pure function of the state and the time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::requested::current_group;
use super::schedule::{Delay, Schedule};
use super::settings;
use crate::View;
use crate::gate::{group_of, members_of};
use pannier_model::event_cause::EventCause;
use pannier_model::restart::{Cause, Restart, Slot, Wait};
use pannier_model::verdict::{Failure, Health, Standing, Verdict};
use pannier_model::{AllocId, Allocation, DeploymentStatus, Job, JobType, Node, NodeId, StopReason, TaskGroup, Text};
use pannier_rpc::restart_turn::SettingChange;
use pannier_scheduler::budget::{Act, Judge, Obstacle, Permits, Role, StopBudget};
use pannier_state::State;
use pannier_util::clock::Timestamp;

/// What every decision on the restarts of one job looks at.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub state: &'a State,
    pub job: &'a Job,
    pub permits: &'a Permits,
    pub now: Timestamp,
}

pub struct Queue {
    pub waiting: BTreeSet<AllocId>,
    /// The waiting instances that only need new addresses of services. No hold, stage or window delays them.
    pub urgent: BTreeSet<AllocId>,
    /// The waiting instances that keep their versions of the variables until their turn.
    pub changes: BTreeMap<AllocId, SettingChange>,
    /// When the first instance began to wait.
    pub since: Timestamp,
    /// Further instances may still ask for this restart.
    pub may_grow: bool,
    /// A user's limit for the whole job. It also raises that of each group.
    pub batch_size: Option<usize>,
    /// What the restart has waited for until now.
    pub last_wait: Option<Wait>,
}

/// An instance of a group that the restart covers. It is current, or was lost with its node.
pub struct Member<'a> {
    pub allocation: &'a Arc<Allocation>,
    pub node: &'a Node,
    pub health: Health,
    pub is_waiting: bool,
    pub is_restarting: bool,
    pub is_tolerated: bool,
    /// Its node does not answer, or has not replaced it since its return.
    pub is_away: bool,
    /// It waits for, or tries, a new value of its site's variable. That concerns no other site.
    pub has_site_change: bool,
}

#[derive(Debug, Default)]
pub struct Admission {
    pub granted: Vec<AllocId>,
    pub wait: Option<Wait>,
    /// Why the instances that have had their turn are not done.
    pub unfinished: Option<Delay>,
    /// The position of the last stage that has started.
    pub open_stage: u32,
    /// When an instance becomes healthy without a change of the state.
    pub next: Option<Timestamp>,
}

pub fn admit(situation: Situation<'_>, restart: &Restart, queue: &Queue) -> Admission {
    let members = members(situation, restart, queue);
    let mut schedule = Schedule::of(situation, restart, queue, &members, lasting_halt(situation, queue, &members));
    let exempt = members.iter().filter(|member| is_exempt(queue, &schedule, member));
    let exempt: BTreeSet<AllocId> = exempt.map(|member| member.allocation.id).collect();
    let mut budgets: BTreeMap<&Text, Option<StopBudget>> = BTreeMap::new();
    let mut admission = Admission { open_stage: schedule.open_stage(), ..Admission::default() };
    let mut waits = Vec::new();
    let deployment = situation.state.latest_deployment(&situation.job.key);
    let is_update_open = deployment.is_some_and(|deployment| deployment.status != DeploymentStatus::Successful);
    for member in members.iter().filter(|member| member.is_waiting) {
        if queue.batch_size.is_some_and(|size| admission.granted.len() >= size) {
            break;
        }
        let allocation = member.allocation;
        if member.is_away && !allocation.is_terminal() {
            waits.push(Some(Wait::Node { node: member.node.name.clone() }));
            continue;
        }
        let is_down = member.health.standing == Standing::Down && !queue.changes.contains_key(&allocation.id);
        let follows_schedule = !is_down && !queue.urgent.contains(&allocation.id);
        if follows_schedule && let Err(delay) = schedule.allows(member) {
            waits.extend(delay.into_wait().map(Some));
            continue;
        }
        let group = if member.has_site_change { None } else { group_of(situation.state, situation.job, allocation) };
        // During the update, nothing would replace an instance of a removed group that fails with a new value. For a node that has
        // gone back, the update is over.
        let is_removed = group.is_some_and(|group| situation.job.group(&group.name).is_none());
        let has_gone_back =
            || situation.state.allocations_on_node(member.node.id).any(|row| row.job.key == situation.job.key && row.is_reverted());
        if is_removed && is_update_open && !has_gone_back() && queue.changes.contains_key(&allocation.id) {
            waits.push(None);
            continue;
        }
        let budget = group
            .and_then(|group| budgets.entry(&group.name).or_insert_with(|| budget(situation, restart, group, queue, &exempt)).as_mut());
        if let Some(budget) = budget
            && !budget.take(allocation.id)
        {
            waits.push(wait_for(budget.obstacle(), &allocation.group));
            continue;
        }
        schedule.note_restart(member);
        admission.granted.push(allocation.id);
    }
    // The change of a site's variable continues the stored restart, and must not answer for all starts since that began.
    let changed_at = if restart.cause == Cause::Template { settings::changed_at(situation.state, situation.job) } else { None };
    admission.unfinished = schedule.unfinished(situation.job, &members, changed_at.unwrap_or(restart.started_at));
    if let Some(halt) = schedule.halt() {
        admission.wait = Some(halt.clone());
    } else if admission.granted.is_empty() {
        admission.wait = waits.into_iter().min_by_key(|wait| precedence(wait.as_ref())).flatten();
    }
    admission.next = members.iter().filter_map(|member| member.health.changes_at).min();
    admission
}

/// Whether the servers have given the allocation up because its node was away.
pub fn is_lost(allocation: &Allocation) -> bool {
    match StopReason::of(allocation) {
        Some(StopReason::NodeLost | StopReason::DisconnectedTooLong) => true,
        // A system job settles a failed instance in this way, so that its node gets a new one when it returns.
        Some(StopReason::Rescheduled) => allocation.history.next.is_none(),
        _ => false,
    }
}

/// The failure at which the restart has halted, if its node has gone away since and no successor has a result yet.
fn lasting_halt(Situation { state, job, .. }: Situation<'_>, queue: &Queue, members: &[Member<'_>]) -> Option<Wait> {
    let Some(Wait::Failure { alloc, failure }) = &queue.last_wait else { return None };
    if matches!(failure, Failure::NodeUnreachable | Failure::Suspended(_)) {
        return None;
    }
    let failed = state.allocation(*alloc).filter(|failed| is_lost(failed) || state.is_suspect(failed))?;
    // A newer version of the job has left nothing to restart.
    if queue.waiting.is_empty() && failed.job.modify_index != job.job_modify_index {
        return None;
    }
    let slot = Slot::of(job, failed);
    let in_slot = members.iter().filter(|member| Slot::of(job, member.allocation) == slot);
    let newest = in_slot.max_by_key(|member| member.allocation.create_index)?;
    if newest.is_away || newest.health.verdict == Verdict::Starting { queue.last_wait.clone() } else { None }
}

/// The instances in the order in which they restart.
fn members<'a>(Situation { state, job, permits, now }: Situation<'a>, restart: &Restart, queue: &Queue) -> Vec<Member<'a>> {
    let groups = current_group(restart).map_or(restart.options.groups.as_slice(), std::slice::from_ref);
    let mut members = Vec::new();
    let view = View(state);
    let judge = Judge::new(&view, job, now);
    let mut by_age: Vec<_> = state.allocations_of_job(&job.key).collect();
    by_age.sort_by_key(|allocation| allocation.create_index);
    let newest: BTreeMap<Slot, AllocId> = by_age.into_iter().map(|allocation| (Slot::of(job, allocation), allocation.id)).collect();
    for allocation in state.allocations_of_job(&job.key) {
        let slot = Slot::of(job, allocation);
        let is_newest = newest.get(&slot) == Some(&allocation.id);
        let is_silent = state.is_suspect(allocation);
        let has_slot = !job.stop && job.group(&slot.group).is_some_and(|group| slot.index < group.count);
        // Without its lost instances a stage would be empty, and the restart would pass over it.
        let is_missed = has_slot && is_lost(allocation) && (is_newest || (is_silent && allocation.modify_time >= restart.started_at));
        let is_waiting = queue.waiting.contains(&allocation.id);
        let is_covered = job.group(&allocation.group).is_some() && (groups.is_empty() || groups.contains(&allocation.group));
        if (is_waiting || (is_covered && (allocation.is_current() || is_missed) && !judge.is_abandoned_canary(allocation)))
            && let Some(node) = state.node(allocation.node_id)
        {
            let mut health = state.health_of(allocation, now);
            let follows_variables = restart.cause == Cause::Template;
            if follows_variables && let Some(failed) = state.given_up_by(allocation).find(|failed| !failed.is_of_site()) {
                health.verdict = Verdict::Failed(Failure::SettingReverted(failed.path.clone()));
            }
            let has_site_change = if is_waiting {
                queue.changes.get(&allocation.id) == Some(&SettingChange::OwnSite)
            } else {
                follows_variables && allocation.endpoints.settings.tries_site_variable
            };
            members.push(Member {
                allocation,
                node,
                health,
                is_waiting,
                is_restarting: permits.contains(&allocation.id),
                is_tolerated: restart.tolerated.contains(&slot),
                is_away: is_silent || is_missed,
                has_site_change,
            });
        }
    }
    members.sort_by_key(|member| (member.health.standing, member.allocation.group.clone(), member.allocation.index));
    members
}

/// Whether the restart goes on although this instance is not healthy.
fn is_exempt(queue: &Queue, schedule: &Schedule<'_>, member: &Member<'_>) -> bool {
    let mut events = member.allocation.task_states.values().flat_map(|task| &task.events);
    let has_had_turn = member.is_restarting || events.any(|event| EventCause::of(event) == Some(EventCause::TemplateChanged));
    // A failure with another cause must not keep new addresses from all other instances.
    let is_unrelated = !has_had_turn && member.allocation.create_time < queue.since;
    let is_excused = schedule.excuses(member) || (is_unrelated && queue.urgent.len() == queue.waiting.len());
    (member.is_tolerated && !member.health.is_healthy()) || (member.health.verdict.failure().is_some() && is_excused)
}

/// `None` if the group's instances may all stop at once.
fn budget(situation: Situation<'_>, restart: &Restart, group: &TaskGroup, queue: &Queue, exempt: &BTreeSet<AllocId>) -> Option<StopBudget> {
    let Situation { state, job, permits, now } = situation;
    let batch_size = queue.batch_size.map_or(0, |size| u32::try_from(size).unwrap_or(u32::MAX));
    let limit = group.update.as_ref().map_or(0, |update| update.max_parallel).max(batch_size);
    if limit == 0 || job.runs_to_end(group) {
        return None;
    }
    let nodes = &restart.options.nodes;
    let role_of = |allocation: &Allocation, _: &Health| match allocation.id {
        id if exempt.contains(&id) => Role::Exempt,
        id if queue.waiting.contains(&id) => Role::Unchanged,
        _ if !nodes.is_empty() && !nodes.contains(&allocation.node_id) => Role::Unchanged,
        _ => Role::Changed,
    };
    // The instances of a system job serve their own site, so other sites neither stand in for the named nodes nor delay them.
    let counts_all_sites = nodes.is_empty() || job.job_type != JobType::System;
    let site_of = |id: NodeId| state.node(id).and_then(|node| node.site());
    let sites: BTreeSet<Option<&str>> = nodes.iter().map(|id| site_of(*id)).collect();
    let allocations = members_of(state, job, group).filter(|allocation| counts_all_sites || sites.contains(&site_of(allocation.node_id)));
    Some(Judge::new(&View(state), job, now).budget(Act::Restart(limit), group, allocations, permits, role_of))
}

fn wait_for(obstacle: Obstacle, group: &Text) -> Option<Wait> {
    match obstacle {
        Obstacle::Failed { alloc, failure } => Some(Wait::Failure { alloc, failure }),
        Obstacle::Vacancy => Some(Wait::Vacancy { group: group.clone() }),
        Obstacle::Busy => None,
    }
}

/// Users learn of a failure first, and of a wait for single nodes only when nothing else is left.
fn precedence(wait: Option<&Wait>) -> u8 {
    match wait {
        Some(Wait::Failure { .. }) => 0,
        None => 1,
        Some(Wait::Hold { .. } | Wait::Node { .. }) => 3,
        Some(_) => 2,
    }
}
