//! Deployments: their counts follow the allocations, and plans and operators decide on them.

use std::sync::Arc;

use super::{Change, Transaction};
use crate::changes::AllocationChange;
use crate::command::Rejection;
use pannier_model::actor::ActorKind;
use pannier_model::allocation::DeploymentHealth;
use pannier_model::fleet::Progress;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::release::Revert;
use pannier_model::{AllocId, Allocation, Deployment, DeploymentId, DeploymentStatus, Job, Text};
use pannier_util::clock::Timestamp;

impl Transaction<'_> {
    /// The deployment as this command has changed it so far. [`Self::settle_deployments`] writes it once, even if the
    /// command touches thousands of its allocations.
    pub(super) fn deployment_mut(&mut self, id: DeploymentId) -> Option<&mut Deployment> {
        if !self.deployments.contains_key(&id) {
            let row = Deployment::clone(self.state.deployments.get(&id)?);
            self.deployments.insert(id, row);
        }
        self.deployments.get_mut(&id)
    }

    pub(super) fn new_deployment(&mut self, deployment: &Deployment) {
        self.deployments.insert(deployment.id, deployment.clone());
    }

    /// Writes every deployment that this command changed.
    pub(super) fn settle_deployments(&mut self) {
        for (id, deployment) in std::mem::take(&mut self.deployments) {
            let before = self.state.deployments.get(&id).cloned();
            if before.as_deref() == Some(&deployment) {
                continue;
            }
            let create_index = before.as_ref().map_or(self.index, |row| row.create_index);
            let row = Arc::new(Deployment { create_index, modify_index: self.index, ..deployment });
            self.state.deployments.insert(id, Arc::clone(&row));
            self.state.deployments_by_job.insert((row.job.key.clone(), row.create_index, id));
            self.state.deployment_index.index(before.as_deref(), Some(&row));
            if before.is_none() {
                self.state.creation_order.deployments.insert((create_index, id));
            }
            self.changes.push(Change::Deployment { before, after: Some(row) });
        }
    }

    /// Counts one more instance in its deployment, new or updated in place.
    pub(super) fn count_placed(&mut self, id: AllocId, deployment: Option<DeploymentId>, group: &str, canary: bool, at: Timestamp) {
        let Some(group) = deployment.and_then(|id| self.deployment_mut(id)).and_then(|row| row.groups.get_mut(group)) else { return };
        group.placed += 1;
        if canary {
            group.placed_canaries.push(id);
        }
        if group.require_progress_by.is_none() && !group.progress_deadline.is_zero() {
            group.require_progress_by = Some(at + group.progress_deadline);
        }
    }

    /// Sets an allocation's health and counts it in the deployment. An unchanged health changes nothing.
    pub(super) fn judge(&mut self, allocation: &mut Allocation, healthy: bool, at: Timestamp) {
        let before = allocation.health();
        if before == Some(healthy) {
            return;
        }
        let canary = allocation.is_canary();
        allocation.deployment_health = Some(DeploymentHealth { healthy: Some(healthy), canary, timestamp: at, modify_index: self.index });
        let Some(row) = allocation.deployment.and_then(|id| self.deployment_mut(id)) else { return };
        row.modify_time = at;
        let Some(group) = row.groups.get_mut(&allocation.group) else { return };
        match before {
            Some(true) => group.healthy = group.healthy.saturating_sub(1),
            Some(false) => group.unhealthy = group.unhealthy.saturating_sub(1),
            None => {}
        }
        if !healthy {
            group.unhealthy += 1;
            return;
        }
        group.healthy += 1;
        if !group.progress_deadline.is_zero() {
            group.require_progress_by = Some(at + group.progress_deadline);
        }
    }

    /// Applies a decision on a deployment, from a plan or an operator. A finished deployment does not change.
    pub(super) fn update_deployment(&mut self, update: &DeploymentUpdate, at: Timestamp) -> Result<(), Rejection> {
        let known = self.deployments.get(&update.id).or_else(|| self.state.deployments.get(&update.id).map(|row| &**row));
        let current = known.ok_or(Rejection::DeploymentNotFound)?;
        if !current.status.is_active() {
            return Err(Rejection::DeploymentOver);
        }
        if let Some(progress) = update.progress.filter(|_| update.status == DeploymentStatus::Running) {
            self.record_progress(update.id, progress, &update.description, at);
            return Ok(());
        }
        let resumes = current.status == DeploymentStatus::Paused && update.status == DeploymentStatus::Running;
        let job = current.job.clone();
        let mut promoted = Vec::new();
        if let Some(row) = self.deployment_mut(update.id) {
            row.status = update.status;
            row.status_description = update.description.clone();
            row.modify_time = at;
            row.progress = update.progress.or(row.progress);
            for (name, group) in &mut row.groups {
                if !update.status.is_active() {
                    group.downloading = 0;
                }
                let promotes = update.promote.contains(name) && !group.promoted;
                if promotes {
                    group.promoted = true;
                    promoted.extend(group.placed_canaries.iter().copied());
                }
                // The time spent waiting for a user does not count as lack of progress.
                if (promotes || resumes) && group.require_progress_by.is_some() {
                    group.require_progress_by = Some(at + group.progress_deadline);
                }
            }
        }
        for id in promoted {
            self.end_canary(id, at);
        }
        if update.status == DeploymentStatus::Successful && !update.is_unproven {
            // The version may be gone by now. Then nobody can revert to it either.
            let _ = self.set_job_stability(&job.key, job.version, true);
        }
        if let Some(index) = update.revert_to {
            self.revert_job(update.id, &job, index, at)?;
        }
        Ok(())
    }

    /// The scheduler and an operator may decide at the same time. Neither takes back a stage, an urgency or a pause.
    fn record_progress(&mut self, id: DeploymentId, progress: Progress, description: &Text, at: Timestamp) {
        let Some(row) = self.deployment_mut(id) else { return };
        let Some(before) = row.progress else { return };
        let skips_windows = before.skips_windows || progress.skips_windows;
        row.progress = Some(Progress { skips_windows, ..if progress.stage < before.stage { before } else { progress } });
        row.modify_time = at;
        if row.status == DeploymentStatus::Running && progress.stage >= before.stage {
            row.status_description = description.clone();
        }
        for group in row.groups.values_mut().filter(|group| progress != before && !group.progress_deadline.is_zero()) {
            group.require_progress_by = Some(at + group.progress_deadline);
        }
    }

    fn end_canary(&mut self, id: AllocId, at: Timestamp) {
        let Some(current) = self.state.allocations.get(&id) else { return };
        let mut row = Allocation::clone(current);
        if let Some(health) = &mut row.deployment_health {
            health.canary = false;
            health.modify_index = self.index;
            row.modify_time = at;
            self.put_allocation(row, AllocationChange::Plan);
        }
    }

    /// Registers an older specification as the newest version, unless the job has changed since that deployment.
    fn revert_job(
        &mut self,
        deployment: pannier_model::DeploymentId,
        deployed: &pannier_model::JobRef,
        index: u64,
        at: Timestamp,
    ) -> Result<(), Rejection> {
        let is_current = self.state.jobs.get(&deployed.key).is_some_and(|job| job.reference() == *deployed && !job.stop);
        let Some(older) = self.state.specifications.get(&(deployed.key.clone(), index)).cloned() else { return Ok(()) };
        if !is_current {
            return Ok(());
        }
        let submission = self.state.submissions.get(&(deployed.key.clone(), index)).cloned();
        // If the failed version has a submitter, every server knows the field.
        let failed = self.state.jobs.get(&deployed.key).and_then(|job| job.submitter.as_ref());
        let submitter = failed.map(|_| Arc::new(ActorKind::AutoRevert.into()));
        // The same holds for a release.
        let with_release = self.state.jobs.get(&deployed.key).filter(|failed| failed.release.is_some() || older.release.is_some());
        let older = with_release.map_or_else(|| Job::clone(&older), |failed| older.restored(failed, Revert::default()));
        let job = Arc::new(Job { stop: false, submitter, ..older });
        // The deployment must fail all the same.
        if let Some(clash) = self.state.ingress_clash(&job) {
            if let Some(row) = self.deployment_mut(deployment) {
                row.status_description = format!("Failed, and the job cannot be rolled back: {}", clash.message(false)).into();
            }
            return Ok(());
        }
        self.register_job(&job, submission.as_ref(), None, at)
    }

    pub(super) fn set_canary_weight(&mut self, id: DeploymentId, weight: u8, at: Timestamp) -> Result<(), Rejection> {
        let mut row = Deployment::clone(self.state.deployments.get(&id).ok_or(Rejection::DeploymentNotFound)?);
        if !row.status.is_active() {
            return Err(Rejection::DeploymentOver);
        }
        let job = self.state.specification(&row.job).ok_or(Rejection::VersionNotFound)?;
        let is_routed = |name: &str| job.group(name).is_some_and(|group| group.ingresses().next().is_some());
        let waiting = row.groups.iter_mut().filter(|(name, group)| group.awaits_promotion() && is_routed(name));
        let groups: Vec<_> = waiting.map(|(_, group)| group).collect();
        if groups.is_empty() {
            let problem = "no canaries of this deployment wait for their promotion in a group with an `ingress` block";
            return Err(Rejection::ObjectCheckFailed(problem.into()));
        }
        for group in groups {
            group.canary_weight = Some(weight);
        }
        self.deployments.insert(id, Deployment { modify_time: at, ..row });
        Ok(())
    }

    /// Sets the health of instances as an operator says.
    pub(super) fn set_allocation_health(
        &mut self,
        deployment: DeploymentId,
        healthy: &[AllocId],
        unhealthy: &[AllocId],
        at: Timestamp,
    ) -> Result<(), Rejection> {
        let row = self.state.deployments.get(&deployment).ok_or(Rejection::DeploymentNotFound)?;
        if !row.status.is_active() {
            return Err(Rejection::DeploymentOver);
        }
        let belongs = |id: &AllocId| self.state.allocations.get(id).is_some_and(|row| row.deployment == Some(deployment));
        if !healthy.iter().chain(unhealthy).all(belongs) {
            return Err(Rejection::AllocationNotFound);
        }
        for (ids, verdict) in [(healthy, true), (unhealthy, false)] {
            for id in ids {
                let Some(current) = self.state.allocations.get(id).cloned() else { continue };
                let mut row = Allocation::clone(&current);
                self.judge(&mut row, verdict, at);
                if row != *current {
                    row.modify_time = at;
                    self.put_allocation(row, AllocationChange::Client);
                }
            }
        }
        Ok(())
    }
}
