//! A release needs the rights for each job and variable that it changes.

use std::collections::BTreeSet;

use super::{ownership, planning};
use crate::ApiError;
use crate::call::Call;
use crate::jobs::{operator_paths, privileges};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::project::values_path;
use pannier_model::{Job, JobKey};
use pannier_releases::{Change, Deployed, JobAction, Plan, RollbackTarget, Submission};
use pannier_state::State;
use pannier_wire::types::project::ReleaseRequest;

pub(super) struct Permissions<'a> {
    state: &'a State,
    /// The caller, with its rights for the new jobs of the project.
    pub principal: Principal,
    /// What each changed job needs.
    capability: Capability,
    is_dry_run: bool,
    /// The caller may make no release of this kind, and only plans one for others.
    is_reviewer: bool,
    /// The rights that a dry run lacks, and the backups that end.
    pub warnings: BTreeSet<String>,
    /// The errors that these would cause in the real run. A reviewer has none.
    pub denials: BTreeSet<String>,
}

/// `job revert` of a project's main job also restores and stops its other jobs.
pub(crate) fn require_for_revert(call: &Call, state: &State, key: &JobKey, version: u64) -> Result<(), ApiError> {
    let deployed = call.api.server.project(state, key);
    let change = Change::Rollback { target: RollbackTarget::JobVersion(version), repeats_steps: true };
    let plan = planning::decide(call, state, &deployed, &Submission { switches_volumes: true, ..Submission::new(change) }, &mut Vec::new());
    Permissions::new(call, state, Capability::RevertJob, false).check_plan(&deployed, &plan)
}

impl<'a> Permissions<'a> {
    fn new(call: &Call, state: &'a State, capability: Capability, is_dry_run: bool) -> Self {
        let principal = ownership::with_project_jobs(state, call.principal.clone());
        Self { state, principal, capability, is_dry_run, is_reviewer: false, warnings: BTreeSet::new(), denials: BTreeSet::new() }
    }

    /// Checks the right for this kind of request, before any work is done for it.
    pub fn of_request(call: &Call, state: &'a State, key: &JobKey, request: &ReleaseRequest) -> Result<Self, ApiError> {
        let has_files = request.compose.is_some() || request.converted.is_some();
        let allows = |capability| authorize(&call.principal, capability, Resource::Job(key));
        let capability = match request {
            _ if has_files => Capability::RegisterJob,
            ReleaseRequest { rollback: Some(_), .. } => Capability::RevertJob,
            ReleaseRequest { start: Some(_), .. } if allows(Capability::AllocLifecycle) => Capability::AllocLifecycle,
            _ => Capability::RegisterJob,
        };
        let mut permissions = Self { is_reviewer: !allows(capability), ..Self::new(call, state, capability, request.dry_run) };
        // A value that no service uses changes only a variable.
        if has_files || request.values.is_none() {
            permissions.check_job(capability, key)?;
        }
        if has_files {
            permissions.check_stored_values(key)?;
        }
        Ok(permissions)
    }

    /// Files that were converted without the project's stored values would replace them by defaults or by empty texts.
    fn check_stored_values(&mut self, key: &JobKey) -> Result<(), ApiError> {
        let path = values_path(&key.id);
        if self.state.variable(&key.namespace, &path).is_some() {
            self.check(Capability::VariablesRead, Resource::Variable { namespace: &key.namespace, path: &path })?;
        }
        Ok(())
    }

    /// Notes a submitted job. The plan tells whether it differs from the stored one, so the caller must be able to find that out.
    pub fn add_job(&mut self, job: &Job) -> Result<(), ApiError> {
        ownership::add_new_job(self.state, &mut self.principal, job);
        let resource = Resource::Job(&job.key);
        let sufficient = [Capability::ReadJob, Capability::PlanJob, Capability::RegisterJob];
        let may_compare = sufficient.into_iter().any(|capability| authorize(&self.principal, capability, resource));
        if may_compare { Ok(()) } else { Err(ApiError::denied(Capability::RegisterJob, resource)) }
    }

    /// Whether the caller has a right that only a real run needs. A dry run notes a missing one, and goes on.
    pub fn check(&mut self, capability: Capability, resource: Resource<'_>) -> Result<bool, ApiError> {
        if authorize(&self.principal, capability, resource) {
            return Ok(true);
        }
        let denial = ApiError::denied(capability, resource);
        if !self.is_dry_run {
            return Err(denial);
        }
        self.warnings.insert(format!("applying this needs {}", denial.missing_capability.unwrap_or_default()));
        if !self.is_reviewer {
            self.denials.insert(denial.message);
        }
        Ok(false)
    }

    /// `admission` checks the privileges of registered jobs.
    pub fn check_plan(&mut self, deployed: &Deployed, plan: &Plan) -> Result<(), ApiError> {
        let all = plan.jobs.iter().chain(deployed.running().map(|running| &*running.job));
        for job in all.filter(|job| job.groups.iter().any(|group| plan.changes.contains_key(&group.name))) {
            self.check_job(self.capability, &job.key)?;
        }
        // Removing all services is the same as stopping the project.
        for running in deployed.running().filter(|_| plan.jobs.is_empty()) {
            self.check_job(Capability::DeregisterJob, &running.job.key)?;
        }
        let namespace = &deployed.key.namespace;
        let for_versions = if self.capability == Capability::RevertJob { Capability::RevertJob } else { Capability::RegisterJob };
        for write in &plan.writes.jobs {
            self.check_job(for_versions, &JobKey::new(namespace.clone(), write.id.clone()))?;
            if matches!(write.action, JobAction::Retry | JobAction::Revert(_))
                && let Some(job) = plan.jobs.iter().find(|job| job.key.id == write.id)
            {
                privileges::require_in_release(&self.principal, self.state, job)?;
            }
        }
        if !plan.writes.jobs.is_empty() {
            let mut backups = privileges::backup_change(self.state, &deployed.key, plan.jobs.iter().collect());
            backups.stops_others = true;
            privileges::require_for_backups(&self.principal, &backups)?;
            self.warnings.extend(crate::backups::end_warnings(&backups));
        }
        if !plan.writes.restored_values.is_empty() {
            self.check(Capability::VariablesWrite, Resource::Variable { namespace, path: &values_path(&deployed.key.id) })?;
        }
        for variable in &plan.writes.variables {
            self.check(Capability::VariablesWrite, Resource::Variable { namespace, path: &variable.path })?;
            if deployed.variables.get(&variable.path).is_none_or(|stored| stored.items != variable.items) {
                operator_paths::require_for_variable(&self.principal, self.state, namespace, &variable.path)?;
            }
        }
        Ok(())
    }

    fn check_job(&mut self, capability: Capability, key: &JobKey) -> Result<(), ApiError> {
        let job = Resource::Job(key);
        let may_plan = self.check(capability, job)? || authorize(&self.principal, Capability::PlanJob, job);
        if may_plan { Ok(()) } else { Err(ApiError::denied(Capability::PlanJob, job)) }
    }
}
