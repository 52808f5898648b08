//! How far each service has come with the newest version of its job.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{Container, ContainerState, Deployed, DeployedJob};
use pannier_model::in_place::runs_alike;
use pannier_model::project_release::{Fault, ProjectRelease, ServiceFailure};
use pannier_model::workflow::{Condition, Dependency};
use pannier_model::{DeploymentStatus, Job, JobType, TaskGroup, Text};

pub struct ServiceProgress<'a> {
    pub job: &'a DeployedJob,
    pub group: &'a TaskGroup,
    /// Those of the newest version, by index.
    pub containers: Vec<&'a Container>,
    /// The containers that the open release has yet to start or restart in place.
    pub due: Vec<&'a Container>,
    /// `None` if it has all its containers.
    pub absence: Option<Absence>,
}

/// Why a service lacks a container of the newest version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// The scheduler has not seen the version yet.
    Undecided,
    Waiting,
    /// A container of an earlier version runs.
    Outdated,
    OutdatedAndStopped,
    /// It runs, and a node downloads the new image.
    Downloading,
    /// Its node takes no new version.
    Held,
    /// A step has succeeded earlier.
    HasRun,
}

/// All services but those with a schedule.
pub fn survey(deployed: &Deployed) -> Vec<ServiceProgress<'_>> {
    let open = deployed.latest().map(|latest| &**latest).filter(|latest| latest.phase.is_open());
    let mut services = Vec::new();
    for job in deployed.running().filter(|running| running.job.periodic.is_none()) {
        services.extend(job.job.groups.iter().map(|group| ServiceProgress::of(job, group, open)));
    }
    services
}

impl<'a> ServiceProgress<'a> {
    fn of(job: &'a DeployedJob, group: &'a TaskGroup, release: Option<&ProjectRelease>) -> Self {
        let has_failed = job.rollout().is_some_and(|rollout| rollout.status == DeploymentStatus::Failed);
        let is_new = |container: &&Container| container.version == job.job.version;
        let own = || job.containers.iter().filter(|container| container.service == group.name);
        let wanted = || own().filter(|container| container.is_wanted);
        let (mut containers, outdated): (Vec<_>, Vec<_>) = wanted().partition(is_new);
        if has_failed && containers.is_empty() {
            // The servers stop the failed containers of a failed deployment. They tell its cause.
            containers.extend(own().filter(is_new).find(|container| container.has_failed()));
        }
        containers.sort_by_key(|container| container.index);
        let starts = release.into_iter().flat_map(|release| release.starts.range((group.name.clone(), 0)..=(group.name.clone(), u32::MAX)));
        let earlier_starts: BTreeSet<_> = starts.map(|(_, started_at)| Some(*started_at)).collect();
        let is_due = |container: &&Container| container.is_live && earlier_starts.contains(&container.started_at);
        // A container that is being replaced only starts if a rollback keeps it.
        let is_alike = |old: &Arc<Job>| old.group(&group.name).is_some_and(|former| runs_alike(old, former, &job.job, group));
        let due = wanted().filter(is_due).filter(|container| job.version(container.version).is_none_or(is_alike)).collect();
        let absence = absence(job, group, containers.len(), &outdated);
        Self { job, group, containers, due, absence }
    }

    pub fn name(&self) -> &'a Text {
        &self.group.name
    }

    /// Whether containers are still to be placed or updated.
    pub fn is_incomplete(&self) -> bool {
        self.absence.is_some_and(|absence| absence != Absence::HasRun)
    }

    /// Whether a container of a global service may be waiting for the dependencies on its node.
    pub fn waits_on_a_node(&self) -> bool {
        let is_ordered = self.job.job.job_type == JobType::System && !self.group.depends_on.is_empty();
        is_ordered && self.containers.iter().any(|container| matches!(container.state, ContainerState::Starting(_)))
    }

    pub fn has_started(&self) -> bool {
        self.all(|container| match container.state {
            ContainerState::Starting(_) | ContainerState::CannotStart(_) | ContainerState::Unreachable => false,
            ContainerState::Failed(_) => self.has_crashed(container),
            _ => true,
        })
    }

    /// Whether it is healthy, has finished, or was stopped or paused by a user.
    pub fn is_healthy(&self) -> bool {
        self.all(|container| match container.state {
            ContainerState::Running(_) => container.is_healthy && !self.group.run_once,
            ContainerState::Stopped { .. } => self.fault_of(container).is_none(),
            ContainerState::Completed(_) | ContainerState::Paused => true,
            _ => false,
        })
    }

    /// Whether a service that depends on it may start.
    pub fn meets(&self, condition: Option<Condition>) -> bool {
        if condition == Some(Condition::Started) { self.has_started() } else { self.is_healthy() }
    }

    /// Whether nobody waits for it because of this block, since it is optional and does not work.
    pub fn is_waived_by(&self, dependency: &Dependency) -> bool {
        dependency.is_optional && self.containers.iter().any(|container| container.is_troubled())
    }

    /// Why it does not become healthy.
    pub fn failure(&self) -> Option<ServiceFailure> {
        self.containers.iter().find_map(|container| Some(self.failure_of(container, self.fault_of(container)?)))
    }

    /// Why it does not start.
    pub fn failed_start(&self) -> Option<ServiceFailure> {
        self.containers.iter().find_map(|container| match container.fault()? {
            fault @ Fault::CannotStart(_) => Some(self.failure_of(container, fault)),
            fault @ Fault::Ended(_) if !self.has_crashed(container) => Some(self.failure_of(container, fault)),
            _ => None,
        })
    }

    /// Says what its missing containers wait for.
    pub fn waiting(&self) -> Option<String> {
        let state = match self.absence? {
            Absence::Undecided => return None,
            Absence::HasRun => return Some("has run before".to_owned()),
            Absence::Waiting => "waiting",
            Absence::Outdated => "running, not updated yet",
            Absence::OutdatedAndStopped => "stopped, not updated yet",
            Absence::Downloading if let Some(cause) = self.job.rollout().and_then(|rollout| rollout.without_room.get(self.name())) => {
                return Some(format!("running, and the new image waits for disk space ({cause})"));
            }
            Absence::Downloading => "running, downloading the new image",
            Absence::Held => "not updated, because its node is on hold",
        };
        if let Some(unplaced) = self.job.unplaced.get(self.name()).filter(|unplaced| unplaced.is_temporary) {
            return Some(format!("{state} ({})", unplaced.cause));
        }
        let dependencies: Vec<&str> = self.group.depends_on.iter().map(|dependency| &*dependency.group).collect();
        Some(if dependencies.is_empty() { state.to_owned() } else { format!("{state} (depends on {})", dependencies.join(", ")) })
    }

    pub(crate) fn failure_of(&self, container: &Container, fault: Fault) -> ServiceFailure {
        ServiceFailure { service: self.name().clone(), container: Some(container.id), fault }
    }

    fn fault_of(&self, container: &Container) -> Option<Fault> {
        let has_quit = matches!(container.state, ContainerState::Stopped { is_requested: false, .. });
        let is_due = self.due.iter().any(|due| due.id == container.id);
        if has_quit && self.group.is_server() && !is_due { Some(Fault::Exited) } else { container.fault() }
    }

    /// Whether the container has run before it failed. As in Docker, that is no failure of its start. But the old version runs on beside a
    /// canary, and nothing starts after a failed step.
    fn has_crashed(&self, container: &Container) -> bool {
        container.started_at.is_some() && !container.is_canary && !self.group.run_once
    }

    /// A silent node says nothing about a release, so its containers only count if there are no others.
    fn all(&self, holds: impl Fn(&Container) -> bool) -> bool {
        let is_silent = |container: &Container| container.state == ContainerState::Unreachable;
        let has_others = self.containers.iter().any(|container| !is_silent(container));
        !self.is_incomplete()
            && self.due.is_empty()
            && self.containers.iter().all(|container| holds(container) || (has_others && is_silent(container)))
    }
}

/// The number of nodes on which a global service is known to be due. During a deployment, it follows its dependencies to theirs.
fn wanted_nodes(job: &DeployedJob, group: &TaskGroup) -> usize {
    if group.count == 0 {
        return 0;
    }
    let needed = group.depends_on.iter().filter_map(|dependency| job.job.group(&dependency.group));
    let mut nodes = 1_usize;
    if job.is_rolling_out() {
        for other in needed.filter(|other| other.constraints == group.constraints) {
            let own = job.containers.iter().filter(|own| own.service == other.name && own.version == job.job.version);
            nodes = nodes.max(own.filter(|own| own.is_wanted && own.state != ContainerState::Unreachable).count());
        }
    }
    nodes
}

/// The steps of a system job have no record but their containers.
fn has_succeeded(job: &DeployedJob, step: &TaskGroup) -> bool {
    if job.job.job_type != JobType::System {
        return job.succeeded_steps.contains(&step.name);
    }
    let mut own = job.containers.iter().filter(|container| container.service == step.name);
    !job.is_rolling_out() && own.any(|container| matches!(container.state, ContainerState::Completed(_)))
}

fn absence(job: &DeployedJob, group: &TaskGroup, updated: usize, outdated: &[&Container]) -> Option<Absence> {
    let leaves_nodes_out = job.job.is_project_at_sites() || job.reverted_nodes.is_some();
    if leaves_nodes_out && job.job.stable && !outdated.is_empty() {
        // The release has ended without these nodes. They follow when they can.
        return None;
    }
    let live = || outdated.iter().filter(|container| container.is_live);
    let is_out_of_reach = |container: &&&Container| container.is_held || container.state == ContainerState::Unreachable;
    let excused = if updated > 0 { live().filter(is_out_of_reach).count() } else { 0 };
    let wanted = if job.job.job_type == JobType::System { wanted_nodes(job, group) } else { group.count as usize };
    if updated + excused >= wanted && (group.run_once || live().count() == excused) {
        return None;
    }
    Some(if !job.is_evaluated {
        Absence::Undecided
    } else if group.run_once && has_succeeded(job, group) {
        Absence::HasRun
    } else if job.rollout().is_some_and(|rollout| rollout.downloading.contains(&group.name)) && live().any(|old| old.is_running()) {
        Absence::Downloading
    } else if job.containers.iter().filter(|container| container.is_live).map(|container| container.is_held).min() == Some(true) {
        Absence::Held
    } else if live().any(|container| container.is_running()) {
        Absence::Outdated
    } else if live().any(|container| container.is_stopped()) {
        Absence::OutdatedAndStopped
    } else {
        Absence::Waiting
    })
}
