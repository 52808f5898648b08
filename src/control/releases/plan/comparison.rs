//! Compares the drafted jobs with those that run: what is written, what happens to each service, and what the release needs of it.

use std::collections::{BTreeMap, BTreeSet};

use super::steps::skipped_steps;
use super::{Draft, Note};
use crate::deployed::with_dependencies;
use crate::{Change, Container, DeployedJob, JobAction, Reversion, Route, SubmittedJob, Writes, edit, is_cancelled_at_sites};
use pannier_model::in_place::runs_alike;
use pannier_model::project_release::{Definition, Role, ServiceChange};
use pannier_model::volume::AccessMode;
use pannier_model::{DeploymentStatus, Job, JobType, TaskGroup, Text};
use pannier_util::clock::Timestamp;

#[derive(Default)]
pub(super) struct Comparison {
    pub writes: Writes,
    pub changes: BTreeMap<Text, ServiceChange>,
    pub roles: BTreeMap<Text, Role>,
    pub starts: BTreeMap<(Text, u32), Timestamp>,
    pub retries: bool,
}

impl Draft<'_> {
    /// Makes the changes that depend on the completed jobs.
    pub(super) fn adjust_to_running(&mut self) {
        let deployed = self.deployed;
        for SubmittedJob { job, .. } in &mut self.jobs {
            let Some(current) = deployed.job(&job.key.id).map(|current| &*current.job) else { continue };
            job.keep_variable_marks(current);
            let is_replaced = |group: &TaskGroup| current.group(&group.name).is_some_and(|old| !runs_alike(current, old, job, group));
            let idle = job.groups.iter().filter(|group| deployed.is_down(&group.name) && is_replaced(group));
            let mut stopping: BTreeSet<Text> = idle.map(|group| group.name.clone()).collect();
            for group in job.groups.iter().filter(|group| !current.stop && canary_lacks_volume(current, group)) {
                stopping.insert(group.name.clone());
                self.notes.push(Note::StopsFirst(group.name.clone()));
            }
            job.groups.iter_mut().filter(|group| stopping.contains(&group.name)).for_each(edit::stop_first);
            // A source must not take that edit of an earlier release for drift.
            if matches!(&self.submission.change, Change::Files(files) if files.keeps_failed) {
                let mut edited = job.clone();
                let stops_first = |name: &str| current.group(name).and_then(|old| old.update.as_ref()).is_some_and(|own| own.canary == 0);
                edited.groups.iter_mut().filter(|group| stops_first(&group.name)).for_each(edit::stop_first);
                if edited.same_specification(current) {
                    *job = edited;
                }
            }
        }
    }

    /// At sites, a service that restarts with a dependency is replaced with it. A restart in place would ignore the stages and windows.
    pub(super) fn replace_followers_at_sites(&mut self) {
        if matches!(self.submission.change, Change::Rollback { .. }) {
            return;
        }
        let Some(position) = self.jobs.iter().position(|submitted| submitted.job.is_project_at_sites()) else { return };
        let definition = self.definition();
        let job = &mut self.jobs[position].job;
        let Some(current) = self.deployed.running_job(&job.key.id) else { return };
        let is_replaced =
            |group: &&TaskGroup| !group.run_once && current.group(&group.name).is_some_and(|old| !runs_alike(current, old, job, group));
        let mut renewed: BTreeSet<Text> = job.groups.iter().filter(is_replaced).map(|group| group.name.clone()).collect();
        while let Some(name) = next_follower(&definition, &renewed) {
            renewed.insert(name.clone());
            if let Some(group) = job.groups.iter_mut().find(|group| group.name == *name && !group.run_once) {
                edit::force_replacement(group, self.now);
            }
        }
    }

    pub(super) fn compare(&self) -> Comparison {
        let deployed = self.deployed;
        let mut comparison = Comparison::default();
        for submitted in &self.jobs {
            let action = self.action(submitted);
            self.compare_services(&submitted.job, action.as_ref(), &mut comparison);
            if let Some(action) = action {
                comparison.retries |= matches!(action, JobAction::Retry);
                comparison.writes.add_job(deployed, &submitted.job.key.id, action);
            }
        }
        for group in deployed.services().filter(|group| self.service(&group.name).is_none()) {
            comparison.changes.insert(group.name.clone(), ServiceChange::Removed);
        }
        for DeployedJob { job, .. } in deployed.running().filter(|running| self.jobs.iter().all(|new| new.job.key != running.job.key)) {
            // Other removed jobs stop when the release has started, so that a wrong tag stops nothing.
            let is_in_the_way = |group: &TaskGroup| group.ports().next().is_some() || self.service(&group.name).is_some();
            if job.periodic.is_some() || job.groups.iter().any(is_in_the_way) {
                comparison.writes.add_job(deployed, &job.key.id, JobAction::Stop);
            }
        }
        self.add_starts(&mut comparison);
        self.add_restarts(&mut comparison);
        comparison
    }

    pub(super) fn service(&self, name: &str) -> Option<&TaskGroup> {
        self.jobs.iter().find_map(|submitted| submitted.job.group(name))
    }

    fn action(&self, submitted: &SubmittedJob) -> Option<JobAction> {
        let job = &submitted.job;
        let same = self.deployed.job(&job.key.id).filter(|current| current.job.same_specification(job));
        if let Change::Rollback { repeats_steps, .. } = self.submission.change {
            let differs = |current: &DeployedJob| {
                job.groups.iter().any(|group| (repeats_steps && group.run_once) || job.has_other_digests(&current.job, group))
            };
            if same.is_none_or(differs) {
                let reversion =
                    Reversion { job: job.clone(), spared: BTreeSet::new(), keeps_values: self.undone_values().is_none(), repeats_steps };
                return Some(JobAction::Revert(Box::new(reversion)));
            }
        }
        match same {
            Some(current) => {
                let is_cancelled = self.deployed.releases.iter().any(|release| is_cancelled_at_sites(release, &current.job));
                self.retried.iter().any(|service| is_cancelled || has_failed(current, service)).then_some(JobAction::Retry)
            }
            None => Some(JobAction::Register(Box::new(submitted.clone()))),
        }
    }

    fn compare_services(&self, job: &Job, action: Option<&JobAction>, comparison: &mut Comparison) {
        let current = self.deployed.job(&job.key.id).filter(|current| !current.job.stop);
        let repeats_steps = match action {
            Some(JobAction::Register(_)) => current.is_some_and(|current| !current.job.differs_only_in_counts(job)),
            Some(JobAction::Revert(reversion)) => reversion.repeats_steps,
            _ => false,
        };
        let skipped = current.zip(action).map(|(current, action)| skipped_steps(current, action)).unwrap_or_default();
        for group in &job.groups {
            let is_kept = repeats_steps && current.is_some_and(|current| self.keeps_step(current, job, group));
            if is_kept {
                comparison.writes.kept_steps.insert(group.name.clone());
            }
            let change = match (action, current) {
                (None, _) => None,
                (Some(_), None) => Some(ServiceChange::Added),
                (Some(_), Some(current)) => change_of(current, job, group, repeats_steps && !is_kept, &skipped),
            };
            if self.stays_ended(&group.name, change) {
                if change == Some(ServiceChange::Updated) {
                    comparison.changes.insert(group.name.clone(), ServiceChange::Updated);
                }
                continue;
            }
            comparison.changes.extend(change.map(|change| (group.name.clone(), change)));
            if job.periodic.is_none() {
                let has_failed = current.is_some_and(|current| has_failed(current, &group.name));
                comparison.roles.extend(self.role(group, change, has_failed).map(|role| (group.name.clone(), role)));
            }
        }
    }

    /// Whether a finished step does not run again, because the command is about other services. A new volume may lack its work.
    fn keeps_step(&self, current: &DeployedJob, job: &Job, step: &TaskGroup) -> bool {
        let is_unchanged = current.job.group(&step.name).is_some_and(|old| runs_alike(&current.job, old, job, step));
        if !current.succeeded_steps.contains(&step.name) || !is_unchanged || job.job_type != JobType::Service {
            return false;
        }
        match &self.submission.change {
            Change::Files(files) => !files.selected().contains(&step.name) && volumes(&current.job).is_subset(&volumes(job)),
            Change::Remove(_) => true,
            _ => false,
        }
    }

    fn role(&self, group: &TaskGroup, change: Option<ServiceChange>, has_failed: bool) -> Option<Role> {
        let containers = || self.deployed.containers(&group.name);
        let works = containers().any(|container| container.is_running() && !container.is_troubled());
        let is_broken = !works && !group.run_once && (has_failed || containers().any(Container::is_troubled));
        match change {
            None if self.is_unproved(&group.name) => Some(Role::Repaired),
            None => (works && containers().all(|container| !container.is_troubled())).then_some(Role::Unchanged),
            Some(ServiceChange::Scaled(_)) => Some(Role::Started),
            Some(_) if matches!(self.submission.change, Change::Start(_)) => Some(Role::Started),
            Some(_) if is_broken => Some(Role::Repaired),
            Some(_) => Some(Role::Changed),
        }
    }

    /// Whether the files include a service that the latest release has yet to see healthy. They are no success until it is.
    fn is_unproved(&self, service: &Text) -> bool {
        let is_included = matches!(&self.submission.change, Change::Files(files) if files.named.is_empty() && !files.only_creates);
        let unfinished = self.deployed.latest().filter(|latest| latest.rollback.is_none() && crate::needs_steps(latest));
        // A container that cannot start would keep the release from observing the changed services.
        let is_unhealthy = |own: &Container| own.is_live && own.started_at.is_some() && !own.is_healthy && !own.is_stopped();
        let is_unreachable = |own: &Container| own.is_live && own.route != Route::Works;
        is_included
            && unfinished.is_some_and(|latest| latest.roles.get(service) >= Some(&Role::Repaired))
            && self.deployed.containers(service).any(|own| is_unhealthy(own) || is_unreachable(own))
    }

    /// Notes the stopped containers of the started services, and of those for which a changed service would wait in vain.
    fn add_starts(&self, comparison: &mut Comparison) {
        let changed = comparison.roles.iter().filter(|(_, role)| **role > Role::Started).filter_map(|(name, _)| self.service(name));
        let needed = changed.flat_map(|group| &group.depends_on).map(|dependency| dependency.group.clone());
        let mut started = self.started.clone();
        if !matches!(self.submission.change, Change::Remove(_)) {
            started.extend(with_dependencies(needed, |name| self.service(name)));
        }
        started.retain(|name| !self.stays_ended(name, comparison.changes.get(name).copied()));
        for group in started.iter().filter_map(|name| self.service(name)).filter(|group| !group.run_once) {
            for (index, (_, started_at)) in self.last_runs(group).into_iter().filter(|(_, (container, _))| container.is_stopped()) {
                comparison.starts.insert((group.name.clone(), index), started_at);
                comparison.changes.entry(group.name.clone()).or_insert(ServiceChange::Started);
                comparison.require_start(&group.name);
            }
        }
    }

    /// Notes the running containers that restart after a replaced dependency.
    fn add_restarts(&self, comparison: &mut Comparison) {
        if self.jobs.iter().any(|submitted| submitted.job.is_project_at_sites()) {
            return;
        }
        let definition = self.definition();
        let replaced = comparison.changes.iter().filter(|(_, change)| **change == ServiceChange::Replaced);
        let mut renewed: BTreeSet<Text> = replaced.map(|(name, _)| name.clone()).collect();
        while let Some(name) = next_follower(&definition, &renewed) {
            renewed.insert(name.clone());
            let Some(group) = self.service(name).filter(|group| !group.run_once) else { continue };
            for (index, (_, started_at)) in self.last_runs(group).into_iter().filter(|(_, (container, _))| container.is_running()) {
                comparison.starts.insert((name.clone(), index), started_at);
                comparison.require_start(name);
            }
        }
    }

    /// The newest container of each replica that has run, with its last start. The successor of a moving container has not run yet.
    fn last_runs(&self, group: &TaskGroup) -> BTreeMap<u32, (&Container, Timestamp)> {
        let all = self.deployed.running().flat_map(|running| &running.containers);
        let mut own: Vec<&Container> = all.filter(|container| container.service == group.name && container.index < group.count).collect();
        own.sort_by_key(|container| (container.is_wanted, container.created_at));
        let runs = own.into_iter().filter_map(|run| Some((run, run.started_at?)));
        // The containers of a global service all have the same index, and never move.
        if self.jobs.iter().any(|SubmittedJob { job, .. }| job.job_type == JobType::System && job.group(&group.name).is_some()) {
            return (0..).zip(runs.filter(|(run, _)| run.is_wanted)).collect();
        }
        runs.map(|(run, started_at)| (run.index, (run, started_at))).collect()
    }
}

fn volumes(job: &Job) -> BTreeSet<&Text> {
    job.groups.iter().flat_map(|group| group.volumes.values()).map(|request| &request.source).collect()
}

/// Whether a canary would write to a volume of which an old container is the only allowed writer, as when the volume becomes shared.
fn canary_lacks_volume(current: &Job, group: &TaskGroup) -> bool {
    let old_requests = current.groups.iter().filter(|old| !old.run_once).flat_map(|old| old.volumes.values());
    let mut exclusive = old_requests.filter(|request| request.writes() && request.access() == AccessMode::SingleWriter);
    group.update.as_ref().is_some_and(|update| update.canary > 0)
        && exclusive.any(|request| group.written_data().any(|source| *source == *request.source))
}

/// A further service that restarts with one of the `renewed` ones.
fn next_follower<'a>(definition: &'a Definition, renewed: &BTreeSet<Text>) -> Option<&'a Text> {
    let found =
        definition.services.iter().find(|(name, settings)| !renewed.contains(*name) && !settings.restarts_with.is_disjoint(renewed));
    found.map(|(name, _)| name)
}

impl Comparison {
    fn require_start(&mut self, service: &Text) {
        let role = self.roles.entry(service.clone()).or_insert(Role::Started);
        *role = Role::Started.max(*role);
    }
}

/// Whether a step has failed, or a failed deployment or a node that has gone back has left the service unfinished.
fn has_failed(current: &DeployedJob, service: &Text) -> bool {
    let containers = || current.containers.iter().filter(|container| container.is_wanted && container.service == *service);
    let is_step_per_node = current.job.job_type == JobType::System && current.job.group(service).is_some_and(|group| group.run_once);
    if is_step_per_node && containers().any(Container::has_failed) {
        return true;
    }
    if current.reverted_nodes.is_some() && containers().any(|container| container.version < current.job.version) {
        return true;
    }
    let failed = current.rollout().filter(|rollout| rollout.status == DeploymentStatus::Failed);
    current.failed_steps.contains(service) || failed.is_some_and(|rollout| rollout.incomplete.contains(service))
}

/// What the new version `job` does to a service.
fn change_of(current: &DeployedJob, job: &Job, group: &TaskGroup, repeats_steps: bool, skipped: &BTreeSet<Text>) -> Option<ServiceChange> {
    let old_job = &*current.job;
    let Some(old) = old_job.group(&group.name) else { return Some(ServiceChange::Added) };
    if job.periodic.is_some() {
        return Some(ServiceChange::Updated);
    }
    let keeps_place =
        (&old_job.constraints, &old_job.datacenters, &old_job.node_pool) == (&job.constraints, &job.datacenters, &job.node_pool);
    let is_replaced = !runs_alike(old_job, old, job, group) || job.has_other_digests(old_job, group);
    if group.run_once {
        let repeats = repeats_steps && (is_replaced || !old_job.is_superseded(&group.name));
        let runs = (repeats || has_failed(current, &group.name)) && !skipped.contains(&group.name);
        runs.then_some(ServiceChange::Repeated).or(is_replaced.then_some(ServiceChange::Updated))
    } else if is_replaced {
        Some(ServiceChange::Replaced)
    } else if (TaskGroup { count: group.count, ..old.clone() }) != *group || !keeps_place {
        Some(ServiceChange::Updated)
    } else if old.count != group.count {
        Some(ServiceChange::Scaled(group.count))
    } else {
        has_failed(current, &group.name).then_some(ServiceChange::Started)
    }
}
