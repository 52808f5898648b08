//! Changes of deployed services that need no files: starting, scaling and removing.

use std::collections::{BTreeMap, BTreeSet};

use super::files::has_crashed;
use super::{Draft, Refusal};
use crate::{SubmittedJob, edit};
use pannier_model::project_release::{ReleaseCause, ServiceSettings};
use pannier_model::{Constraint, Job, Operand, Spread, TaskGroup, Text};

impl Draft<'_> {
    pub(super) fn start(&mut self, services: &BTreeSet<Text>) -> Result<ReleaseCause, Refusal> {
        self.require(services)?;
        let groups = self.jobs.iter_mut().flat_map(|submitted| submitted.job.groups.iter_mut());
        for group in groups.filter(|group| services.contains(&group.name)) {
            edit::start_created(group);
            if has_crashed(self.deployed, &group.name) {
                edit::force_replacement(group, self.now);
            }
        }
        self.started.clone_from(services);
        self.retried.clone_from(services);
        Ok(ReleaseCause::Start)
    }

    pub(super) fn scale(&mut self, counts: &BTreeMap<Text, u32>) -> Result<ReleaseCause, Refusal> {
        self.start(&counts.keys().cloned().collect())?;
        let definition = self.deployed.current().map(|current| &current.definition).filter(|known| !known.files.is_empty());
        for SubmittedJob { job, .. } in &mut self.jobs {
            let was_spread = job.groups.iter().any(|group| group.any_node);
            for group in job.groups.iter_mut() {
                let Some(count) = counts.get(&group.name) else { continue };
                let settings = match definition {
                    Some(definition) => definition.services.get(&group.name).cloned().unwrap_or_default(),
                    None => assumed_settings(&self.deployed.key.id, group),
                };
                set_count(group, *count, &settings)?;
            }
            if !was_spread && job.groups.iter().any(|group| group.any_node) {
                release_replicas_from_node(job);
            }
            edit::share_volumes(job, None);
        }
        Ok(ReleaseCause::Scale)
    }

    pub(super) fn remove(&mut self, services: &BTreeSet<Text>) -> Result<ReleaseCause, Refusal> {
        self.require(services)?;
        let deployed = self.deployed;
        // A step could not run without what it needs. The next release of files adds it again.
        let is_gone = |name: &Text| services.contains(name) || deployed.is_down(name);
        let is_last = deployed.services().all(|group| group.run_once || services.contains(&group.name));
        let is_useless = |step: &Text| is_last || deployed.with_dependencies([step.clone()]).iter().any(is_gone);
        let is_removed = |name: &Text| services.contains(name) || (deployed.is_step(name) && is_useless(name));
        for SubmittedJob { job, .. } in &mut self.jobs {
            job.groups.retain(|group| !is_removed(&group.name));
            for group in job.groups.iter_mut() {
                group.depends_on.retain(|needed| !is_removed(&needed.group));
            }
        }
        Ok(ReleaseCause::Removal)
    }

    pub(super) fn replace_job(&mut self, job: &Job) -> Result<ReleaseCause, Refusal> {
        let own = self.jobs.iter_mut().find(|submitted| submitted.job.key == job.key);
        own.ok_or_else(|| Refusal::ForeignJob(job.key.id.clone()))?.job.clone_from(job);
        Ok(ReleaseCause::Image)
    }

    fn require(&self, services: &BTreeSet<Text>) -> Result<(), Refusal> {
        if self.jobs.is_empty() {
            return Err(Refusal::NotDeployed(self.deployed.key.id.clone()));
        }
        match services.iter().find(|name| self.deployed.service(name).is_none()) {
            Some(name) => Err(Refusal::UnknownService(name.clone())),
            None => Ok(()),
        }
    }
}

/// For a project whose files were never stored. An anonymous volume is named after its service.
fn assumed_settings(project: &str, group: &TaskGroup) -> ServiceSettings {
    let prefix = format!("{project}_{}-", group.name);
    let sources = group.volumes.values().map(|request| request.source.clone());
    ServiceSettings { anonymous_volumes: sources.filter(|source| source.starts_with(&prefix)).collect(), ..ServiceSettings::default() }
}

fn set_count(group: &mut TaskGroup, count: u32, settings: &ServiceSettings) -> Result<(), Refusal> {
    let gets_replicas = count > 1 && group.count <= 1;
    group.count = count;
    if !gets_replicas {
        return Ok(());
    }
    if settings.spreads_replicas && !group.any_node {
        group.any_node = true;
        group.spreads.push(Spread { attribute: "${node.unique.id}".into(), weight: 100, targets: Vec::new() });
        group.constraints.retain(|constraint| !names_node(constraint));
    }
    let service = group.name.clone();
    if !group.any_node
        && let Some(port) = group.ports().find_map(|port| port.static_port)
    {
        return Err(Refusal::SharedPort { service, port });
    }
    match group.volumes.values().find(|request| !request.per_alloc && settings.anonymous_volumes.contains(&request.source)) {
        Some(request) => Err(Refusal::AnonymousVolume { service, volume: request.source.clone() }),
        None => Ok(()),
    }
}

fn names_node(constraint: &Constraint) -> bool {
    &*constraint.left == "${node.unique.name}" && constraint.operand == Operand::Equal
}

/// Moves the constraint for the project's node from the job to the services that stay together.
fn release_replicas_from_node(job: &mut Job) {
    let (of_node, others): (Vec<_>, Vec<_>) = job.constraints.drain(..).partition(names_node);
    job.constraints = others;
    for group in job.groups.iter_mut().filter(|group| !group.any_node) {
        group.constraints.extend(of_node.iter().cloned());
    }
}
