//! What the deployment of the newest specification allows in one group.
//!
//! A version that has been stable gets canaries only with `auto_promote` or a single instance. If all instances are away, the update waits
//! for the first node that returns.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Context;
use super::allocation_state::has_started;
use crate::staging::Turns;
use crate::versions::is_proved;
use pannier_model::policy::UpdateStrategy;
use pannier_model::{AllocClientStatus, AllocId, Allocation, Deployment, DeploymentGroup, DeploymentStatus, JobType, TaskGroup};
use pannier_util::clock::Timestamp;

/// A group without a strategy (batch jobs, `max_parallel = 0`) is in no deployment: its changes are applied at once.
#[derive(Clone, Copy)]
pub struct Rollout<'a> {
    strategy: Option<&'a UpdateStrategy>,
    /// The deployment of the newest specification and the group's state in it.
    deployment: Option<(&'a Deployment, &'a DeploymentGroup)>,
    is_system: bool,
    /// The newest specification needs no canary: it has been stable, or it is rolled out and an instance has missed that.
    skips_canaries: bool,
    /// See [`is_proved`]. It is only computed for canaries and for a failed deployment.
    is_proved: bool,
    /// The group's conditions do not hold yet. It is treated as in a paused deployment.
    is_waiting: bool,
    awaits_downloads: bool,
    /// The status of a deployment that only downloads, and so has no groups.
    download_status: Option<DeploymentStatus>,
    stages: Option<&'a Turns>,
}

impl<'a> Rollout<'a> {
    pub fn of(context: &Context<'a>, group: &'a TaskGroup, allocations: &[Arc<Allocation>]) -> Self {
        let takes_steps = !context.job.runs_to_end(group);
        let strategy = group.update.as_ref().filter(|update| takes_steps && update.max_parallel > 0);
        let state = |deployment: &'a Deployment| Some((deployment, deployment.groups.get(&group.name)?));
        let is_system = context.job.job_type == JobType::System;
        let proves = |row: &Arc<Allocation>| row.job == context.reference && row.health() == Some(true) && !row.is_canary();
        let has_canaries = strategy.is_some_and(|update| update.canary > 0);
        let has_failed = context.deployment.is_some_and(|deployment| deployment.status == DeploymentStatus::Failed);
        let is_proved = (has_canaries || has_failed) && is_proved(context.view, context.job);
        // A canary also starts the new instance before the old one stops. Without that, the way back would fail requests.
        let skips_canaries = has_canaries && ((is_proved && !context.job.starts_first(group)) || allocations.iter().any(proves));
        Self {
            strategy,
            deployment: context.deployment.and_then(state),
            is_system,
            skips_canaries,
            is_proved,
            is_waiting: false,
            awaits_downloads: context.awaits_downloads,
            download_status: context.deployment.filter(|row| row.only_downloads()).map(|row| row.status),
            stages: context.versions.stages,
        }
    }

    pub fn waiting(self, is_waiting: bool) -> Self {
        Self { is_waiting, ..self }
    }

    fn status(&self) -> Option<DeploymentStatus> {
        self.deployment.map(|(deployment, _)| deployment.status).or(self.download_status)
    }

    pub fn is_paused(&self) -> bool {
        self.is_waiting || self.status() == Some(DeploymentStatus::Paused)
    }

    pub fn has_failed(&self) -> bool {
        self.status() == Some(DeploymentStatus::Failed)
    }

    /// Whether missing instances get the newest specification although its deployment failed, if no older one is left. This is the case
    /// if the deployment was past its canaries.
    pub fn is_all_there_is(&self) -> bool {
        !self.is_waiting && self.has_failed() && self.deployment.is_none_or(|(_, state)| !state.awaits_promotion())
    }

    pub fn owns(&self, allocation: &Allocation) -> bool {
        self.deployment.is_some_and(|(deployment, _)| allocation.deployment == Some(deployment.id))
    }

    /// Whether the allocation belongs to the failed deployment of a version that was never stable. It is then not rescheduled, because
    /// that version is probably at fault.
    pub fn is_of_failed_deployment(&self, allocation: &Allocation) -> bool {
        self.has_failed() && !self.is_proved && self.owns(allocation) && !allocation.desired_transition.force_reschedule
    }

    /// Whether the allocation runs beside the others until it is promoted. A promotion by the current plan counts.
    pub fn is_canary(&self, allocation: &Allocation) -> bool {
        allocation.is_canary() && !(self.owns(allocation) && self.deployment.is_some_and(|(_, state)| state.promoted))
    }

    /// Whether a canary belongs to the current deployment.
    pub fn wants_canary(&self, allocation: &Allocation) -> bool {
        self.owns(allocation) && !self.has_failed()
    }

    /// How many canaries there must be while `outdated` instances wait for their replacement; 0 after promotion or failure. For a system
    /// job `canary` is a percentage of the outdated instances, and at most `max_parallel` of them are replaced at once.
    pub fn canaries(&self, outdated: usize) -> u32 {
        if let Some((_, state)) = self.deployment {
            return if state.awaits_promotion() && !self.has_failed() { state.desired_canaries } else { 0 };
        }
        match self.strategy {
            _ if self.skips_canaries => 0,
            Some(strategy) if outdated > 0 && self.is_system => {
                let outdated = u64::try_from(outdated).unwrap_or(u64::MAX);
                let share = outdated.saturating_mul(u64::from(strategy.canary.min(100))).div_ceil(100);
                u32::try_from(share).unwrap_or(u32::MAX).min(strategy.max_parallel)
            }
            Some(strategy) if outdated > 0 => strategy.canary,
            _ => 0,
        }
    }

    /// Whether an instance keeps its version when it is replaced for another reason than the update. Before promotion only canaries run
    /// the newest version, and a version that failed or is paused gets no more instances.
    pub fn holds_back(&self, outdated: usize) -> bool {
        let is_downloading = self.awaits_downloads && self.strategy.is_none() && outdated > 0;
        self.is_paused() || self.has_failed() || is_downloading || self.canaries(outdated) > 0
    }

    /// `None`: all instances are replaced at once.
    pub fn max_parallel(&self) -> Option<u32> {
        self.strategy.map(|strategy| strategy.max_parallel)
    }

    pub fn tolerates(&self, allocation: &Allocation) -> bool {
        self.stages.is_some_and(|stages| stages.tolerates(allocation.id))
    }

    /// Whether an instance of the newest specification is known to work, or is among the failures that a stage allows.
    pub fn is_settled(&self, allocation: &Allocation) -> bool {
        if self.tolerates(allocation) {
            return true;
        }
        if self.owns(allocation) {
            return allocation.health() == Some(true) && !allocation.is_client_terminal() && !allocation.is_retrying();
        }
        // A node that fails outside of the deployment does not delay the others.
        (self.is_system && allocation.is_retrying())
            || matches!(allocation.client_status, AllocClientStatus::Running | AllocClientStatus::Unknown)
    }

    /// How many instances on nodes that are `away` count as unsettled. A node that goes away right after it started the new version
    /// has usually lost its link. But the version may be the cause, and must then not reach every node. So one such instance is excused,
    /// and one more for each healthy instance.
    pub fn suspiciously_silent(&self, allocations: &[Arc<Allocation>], away: &BTreeSet<AllocId>) -> u32 {
        let Some((deployment, state)) = self.deployment.filter(|_| !away.is_empty()) else { return 0 };
        let is_placed_by_it = |row: &Allocation| self.owns(row) && row.create_index >= deployment.create_index;
        let is_silent =
            |row: &&Arc<Allocation>| away.contains(&row.id) && is_placed_by_it(row) && has_started(row) && row.health() != Some(true);
        let silent = u32::try_from(allocations.iter().filter(is_silent).count()).unwrap_or(u32::MAX);
        silent.saturating_sub(state.healthy.saturating_add(1))
    }

    pub fn healthy_in_all_groups(&self) -> u32 {
        self.deployment.map_or(0, |(deployment, _)| deployment.groups.values().map(|group| group.healthy).sum())
    }

    /// How many instances may try the newest version now: `max_parallel` less the `unsettled`, none while one is unhealthy.
    pub fn capacity(&self, outdated: usize, unsettled: u32, is_unhealthy: bool) -> usize {
        match self.strategy {
            _ if self.is_waiting || self.awaits_downloads => 0,
            None => usize::MAX,
            Some(_) if is_unhealthy || self.holds_back(outdated) => 0,
            Some(strategy) => strategy.max_parallel.saturating_sub(unsettled) as usize,
        }
    }

    /// When the next set of a system job's updates may start: `stagger` after the newest replacement. `None`: there is no need to wait.
    pub fn next_set(&self, allocations: &[Arc<Allocation>], context: &Context<'_>) -> Option<Timestamp> {
        let strategy = self.strategy.filter(|_| self.is_system)?;
        let replacements =
            allocations.iter().filter(|row| row.job == context.reference && row.history.previous.is_some() && !row.is_canary());
        let newest = replacements.map(|row| row.create_time).filter(|at| !at.is_ahead_of(context.now)).max()?;
        Some(newest + strategy.stagger).filter(|at| *at > context.now)
    }

    pub fn is_unhealthy(&self, allocation: &Allocation) -> bool {
        self.owns(allocation) && allocation.health() == Some(false) && !self.tolerates(allocation)
    }

    /// The group's state in a deployment that starts now.
    pub fn initial_state(&self, desired_total: u32, desired_canaries: u32) -> Option<DeploymentGroup> {
        let strategy = self.strategy.filter(|_| self.deployment.is_none())?;
        Some(DeploymentGroup {
            auto_revert: strategy.auto_revert,
            auto_promote: strategy.auto_promote || (self.is_proved && desired_canaries > 0),
            desired_canaries,
            desired_total,
            progress_deadline: strategy.progress_deadline,
            ..DeploymentGroup::default()
        })
    }

    pub fn is_deployed(&self) -> bool {
        self.deployment.is_some()
    }
}
