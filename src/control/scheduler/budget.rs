//! The one rule that says whether an instance may stop now for a planned act: an update, a restart, or a move.
//!
//! An instance may stop while fewer than `max_parallel` others of its group are worse off than it is, whichever act or fault has caused
//! that. So the acts share one budget, and the instances that serve least go first. An instance that does not run may always stop. After
//! the act has made an instance fail, it takes no healthy one.
//!
//! An update or a restart does not wait for instances that are on dead machines, have no place or were stopped. Nor does it wait for
//! failures within a stage's `max_failures` or in later stages, and an update does not wait for held nodes. A suspended instance counts as
//! failed, but only delays the act.
//!
//! Only explicit requests exceed the budget: `-force`, `-batch-size`, the deadline of a drain, `max_parallel = 0`, a lower count, a command
//! for one allocation or volume, and a restart on a node without its servers. Instances that share a volume stop together when a
//! maintenance moves it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::view::StateView;
use pannier_model::node::MAINTENANCE;
use pannier_model::verdict::{Circumstances, Failure, Health, Observation, Standing, Verdict};
use pannier_model::{AllocId, Allocation, DeploymentId, Job, JobRef, JobType, Node, NodeStatus, StopReason, TaskGroup};
use pannier_util::clock::Timestamp;

/// The time in which a stopped instance usually gets its successor, if that needs its port or its room.
const HANDOVER: Duration = Duration::from_secs(15);

/// The instances that an act has been allowed to stop. The state may not show that yet.
pub type Permits = BTreeSet<AllocId>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// With the number of instances that it may take at a time.
    Update(u32),
    Restart(u32),
    /// It follows the `migrate` block. Every missing instance counts, because a moved one may find no place either.
    Move,
}

/// What an instance means to an act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The act has reached it, so its failure halts the act.
    Changed,
    Unchanged,
    /// The act goes on as if the group did not have it.
    Exempt,
}

/// What keeps a healthy instance from stopping.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("allocation {} is not healthy: {failure}", alloc.short())]
    Failed { alloc: AllocId, failure: Failure },
    #[error("an instance of the group has no place")]
    Vacancy,
    #[error("other instances of the group are stopping or starting")]
    Busy,
}

/// Gives the verdicts on the allocations of one job.
pub struct Judge<'a> {
    view: &'a dyn StateView,
    job: &'a Job,
    active_deployment: Option<DeploymentId>,
    observation: Option<Observation>,
    now: Timestamp,
}

impl<'a> Judge<'a> {
    pub fn new(view: &'a dyn StateView, job: &'a Job, now: Timestamp) -> Self {
        let active = view.latest_deployment(&job.key).filter(|deployment| deployment.status.is_active());
        Self { view, job, active_deployment: active.map(|deployment| deployment.id), observation: None, now }
    }

    pub fn health(&self, allocation: &Allocation) -> Health {
        let older = self.older_version(&allocation.job);
        let node = self.view.node(allocation.node_id);
        let circumstances = Circumstances {
            job: Some(older.as_deref().unwrap_or(self.job)),
            node: node.as_deref(),
            is_being_deployed: allocation.deployment.is_some() && allocation.deployment == self.active_deployment,
            observation: self.observation,
        };
        allocation.judge(circumstances, self.now)
    }

    /// The verdict by the `migrate` block of the allocation's group.
    pub(crate) fn health_after_move(&self, allocation: &Allocation, group: &TaskGroup) -> Health {
        Self { observation: Some(Observation::of_move(group)), ..*self }.health(allocation)
    }

    /// Whether the allocation is a failed canary of a service whose deployment is over. Nothing replaces it, so no act may wait for it.
    pub fn is_abandoned_canary(&self, allocation: &Allocation) -> bool {
        let is_additional = allocation.is_canary() && self.job.job_type == JobType::Service;
        is_additional && (allocation.is_client_terminal() || allocation.is_retrying()) && allocation.deployment != self.active_deployment
    }

    fn older_version(&self, version: &JobRef) -> Option<Arc<Job>> {
        if version.modify_index == self.job.job_modify_index { None } else { self.view.job_spec(version) }
    }

    /// The budget of a group, which has these allocations.
    pub fn budget<'r>(
        &self,
        act: Act,
        group: &TaskGroup,
        allocations: impl IntoIterator<Item = &'r Arc<Allocation>>,
        permits: &Permits,
        role_of: impl Fn(&Allocation, &Health) -> Role,
    ) -> StopBudget {
        let (limit, observation) = match act {
            Act::Update(limit) | Act::Restart(limit) => (limit, None),
            Act::Move => (group.migrate.clone().unwrap_or_default().max_parallel.max(1), Some(Observation::of_move(group))),
        };
        let judge = Self { observation, ..*self };
        let is_per_node = matches!(self.job.job_type, JobType::System | JobType::SysBatch);
        let mut budget = StopBudget { limit: limit as usize, may_move_unready: act == Act::Move, ..StopBudget::default() };
        let mut exempt = 0;
        let mut vacated = Vec::new();
        let mut filled = BTreeSet::new();
        let slot = |allocation: &Allocation| if is_per_node { allocation.node_id.0 } else { allocation.index.into() };
        for allocation in allocations {
            // The canary of a service is an additional instance, which may get no traffic. But it takes its turn in a restart.
            let takes_turn = matches!(act, Act::Restart(_)) && !self.is_abandoned_canary(allocation);
            if allocation.is_canary() && !is_per_node && !takes_turn {
                budget.free.insert(allocation.id);
                continue;
            }
            if !allocation.is_current() {
                vacated.extend(self.has_left_vacancy(group, allocation, is_per_node).then(|| (slot(allocation), allocation.occupies())));
                continue;
            }
            filled.insert(slot(allocation));
            let health = judge.health(allocation);
            let is_leaving = allocation.desired_transition.migrate || permits.contains(&allocation.id);
            budget.may_move_unready &= !is_leaving && health.verdict != Verdict::Starting;
            if is_leaving || health.standing == Standing::Down {
                budget.free.insert(allocation.id);
            }
            let is_absent = act != Act::Move && self.is_absent(allocation, &health, is_per_node);
            match role_of(allocation, &health) {
                role if role == Role::Exempt || is_absent || health.verdict == Verdict::Stopped => exempt += 1,
                role => budget.add(allocation, health, role),
            }
        }
        let vacated: BTreeMap<_, _> = vacated.into_iter().filter(|(slot, _)| !filled.contains(slot)).collect();
        let missing = if is_per_node { vacated.len() } else { (group.count as usize).saturating_sub(exempt + budget.places) };
        let counts_all = act == Act::Move;
        budget.may_move_unready &= vacated.is_empty();
        let vacancies = if counts_all { missing } else { missing.min(vacated.len()) };
        budget.has_vacancy = vacancies > vacated.values().filter(|is_stopping| **is_stopping).count();
        budget.places = if counts_all && !is_per_node { (group.count as usize).saturating_sub(exempt) } else { budget.places + vacancies };
        budget.standings.sort_unstable();
        budget
    }

    /// An update or a restart does not wait for a machine that may never return.
    fn is_absent(&self, allocation: &Allocation, health: &Health, is_per_node: bool) -> bool {
        let is_away = || self.view.node(allocation.node_id).is_none_or(|node| node.status != NodeStatus::Ready);
        health.verdict == Verdict::Failed(Failure::NodeUnreachable) && (is_per_node || is_away())
    }

    /// Whether a planned act has stopped the allocation, and is still expected to fill its place.
    fn has_left_vacancy(&self, group: &TaskGroup, allocation: &Allocation, is_per_node: bool) -> bool {
        if allocation.history.next.is_some() {
            return false;
        }
        let Some(node) = self.view.node(allocation.node_id) else { return false };
        let is_recent = !node.is_unreachable() && (allocation.occupies() || self.now.waited_since(allocation.modify_time) < HANDOVER);
        match StopReason::of(allocation) {
            Some(StopReason::Updated) => is_recent,
            Some(StopReason::VolumeTaken) => !is_per_node && is_recent,
            // Replicas with data may need a majority. Others can be updated while a machine is in maintenance.
            Some(StopReason::Migrating) => !is_per_node && (is_recent || (!group.volumes.is_empty() && is_out_of_service(&node))),
            _ => false,
        }
    }
}

fn is_out_of_service(node: &Node) -> bool {
    let has_had_maintenance = node.last_drain.as_ref().is_some_and(|drain| drain.meta.contains_key(MAINTENANCE));
    node.drain.is_some() || (has_had_maintenance && node.eligibility == pannier_model::Eligibility::Ineligible)
}

/// The instances of one group that one act may stop now.
#[derive(Debug, Default)]
pub struct StopBudget {
    limit: usize,
    /// The number of instances that the group has when no act is in progress.
    places: usize,
    /// The instances that may serve.
    serving: BTreeMap<AllocId, Standing>,
    /// The values of `serving`, sorted.
    standings: Vec<Standing>,
    /// The instances whose stop takes nothing away.
    free: BTreeSet<AllocId>,
    /// Nothing stops or starts. An instance that fails its checks may then move in any case, because its node may be the cause.
    may_move_unready: bool,
    is_halted: bool,
    failure: Option<(AllocId, Failure)>,
    has_vacancy: bool,
    changes_at: Option<Timestamp>,
}

impl StopBudget {
    fn add(&mut self, allocation: &Allocation, health: Health, role: Role) {
        self.places += 1;
        if !self.free.contains(&allocation.id) {
            self.serving.insert(allocation.id, health.standing);
            self.standings.push(health.standing);
        }
        if health.works() {
            self.changes_at = self.changes_at.into_iter().chain(health.changes_at).min();
        }
        // The replacement of a failed instance has yet to show that the cause is gone.
        let is_retry =
            allocation.history.reschedules.last().is_some_and(|attempt| Some(attempt.previous_alloc) == allocation.history.previous)
                && allocation.task_states.values().all(|task| task.restarts == 0);
        match health.verdict {
            Verdict::Failed(failure) if role == Role::Changed => {
                self.is_halted = true;
                self.failure = Some((allocation.id, failure));
            }
            Verdict::Failed(failure) if self.failure.is_none() => self.failure = Some((allocation.id, failure)),
            Verdict::Starting if role == Role::Changed && is_retry => self.is_halted = true,
            _ => {}
        }
    }

    /// An act asks for the instances with the lowest standing first.
    pub fn standing(&self, allocation: AllocId) -> Standing {
        if self.free.contains(&allocation) { Standing::Down } else { self.serving.get(&allocation).copied().unwrap_or(Standing::Healthy) }
    }

    pub fn allows(&self, allocation: AllocId) -> bool {
        let standing = self.standing(allocation);
        if standing == Standing::Down || (self.may_move_unready && matches!(standing, Standing::Unready(_))) {
            return true;
        }
        let as_well_off = self.standings.len() - self.standings.partition_point(|other| *other < standing);
        let worse_off = self.places.saturating_sub(as_well_off);
        worse_off < self.limit && !(self.is_halted && standing == Standing::Healthy)
    }

    /// Counts the instance as stopped if it may stop, and returns whether it may.
    pub fn take(&mut self, allocation: AllocId) -> bool {
        if !self.allows(allocation) {
            return false;
        }
        if let Some(standing) = self.serving.remove(&allocation) {
            let end = self.standings.partition_point(|other| *other <= standing);
            self.standings.remove(end - 1);
        }
        self.may_move_unready = false;
        self.free.insert(allocation);
        true
    }

    /// Explains a refusal.
    pub fn obstacle(&self) -> Obstacle {
        match self.failure.clone() {
            Some((alloc, failure)) => Obstacle::Failed { alloc, failure },
            None if self.has_vacancy => Obstacle::Vacancy,
            None => Obstacle::Busy,
        }
    }

    /// When the next instance becomes healthy without a change of the state.
    pub fn changes_at(&self) -> Option<Timestamp> {
        self.changes_at
    }
}
