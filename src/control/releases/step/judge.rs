//! Decides whether the services of a release, or of its rollback, have become healthy or have failed.
//!
//! A changed service fails the release if it cannot start, finds no place, fails its check, or crashes three times in a row. So does one
//! that has ports or a check and ends, and one that does not listen at the port of its route. A service or route that was already broken
//! fails the release without a rollback, unless other services wait for it.

use std::time::Duration;

use super::Step;
use super::sites::SitesRelease;
use crate::{Absence, Check, Container, ContainerState, Deployed, DeployedJob, Route, ServiceProgress, survey};
use pannier_model::DeploymentStatus;
use pannier_model::project_release::{Fault, ProjectRelease, ReleaseFailure, Role, ServiceFailure};
use pannier_model::verdict::Observation;
use pannier_model::workflow::Condition;
use pannier_util::clock::Timestamp;

/// How long a changed container without a health check has to run.
const OBSERVATION: Duration = Duration::from_secs(10);

/// The same for the last version that a rollback can try.
const RESTORED_OBSERVATION: Duration = Duration::from_millis(1500);

/// The same for a new project. A container that crashes at once also runs for a moment.
const FIRST_OBSERVATION: Duration = Duration::from_millis(500);

/// A place may become free at any moment, as when another job is stopping.
const PLACEMENT_PATIENCE: Duration = Duration::from_secs(3);

/// The time for a node to reboot, for a standby to take over, or for a run to end.
const NODE_PATIENCE: Duration = Duration::from_secs(300);

/// How long an unchanged service may fail after the changed ones are ready.
const RECOVERY_PATIENCE: Duration = Duration::from_secs(60);

/// How long a container may take to accept the connections of its route, after its health check has passed.
const ROUTE_PATIENCE: Duration = Duration::from_secs(15);

/// How long a container may take to answer its route or its dependents, if it has no health check that would tell when it is ready.
const UNCHECKED_START_PATIENCE: Duration = Duration::from_secs(120);

pub(super) enum Outcome {
    Open,
    Healthy,
    Failed(ReleaseFailure),
    /// All is well, except for a service that did not work before either, or that a user has stopped.
    NotRepaired(ReleaseFailure),
}

pub(super) struct Judge<'a> {
    deployed: &'a Deployed,
    release: &'a ProjectRelease,
    services: Vec<ServiceProgress<'a>>,
    sites: Option<SitesRelease<'a>>,
    now: Timestamp,
}

impl<'a> Judge<'a> {
    pub fn new(deployed: &'a Deployed, release: &'a ProjectRelease, now: Timestamp) -> Self {
        let mut services = survey(deployed);
        services.retain(|service| release.last_jobs().contains_key(&service.job.job.key.id));
        Self { deployed, release, services, sites: SitesRelease::of(deployed, release), now }
    }

    pub fn has_started(&self) -> bool {
        if self.sites.is_some() {
            // The stages have observed the containers, so the release succeeds without an observation of its own.
            return false;
        }
        self.services.iter().all(|service| service.job.is_evaluated) && self.with_role(Role::Started).all(ServiceProgress::has_started)
    }

    pub fn outcome(&self) -> Outcome {
        if let Some(sites) = &self.sites {
            return match sites.outcome(self.now) {
                Outcome::Healthy if self.services.iter().any(has_due_start) => Outcome::Open,
                outcome => outcome,
            };
        }
        if let Some(failure) = self.failure() {
            return Outcome::Failed(failure);
        }
        let mut unrepaired = if self.release.rollback.is_none() { self.stopped_after_crash().map(ReleaseFailure::Service) } else { None };
        for service in self.with_role(Role::Unchanged).filter(|service| !self.is_done(service)) {
            let was_broken = self.role(service) == Some(Role::Repaired) || self.lacks_only_old_route(service);
            match self.lasting_failure(service).or_else(|| self.overdue(service)) {
                Some(failure) if was_broken => unrepaired = Some(ReleaseFailure::Service(failure)),
                _ => return Outcome::Open,
            }
        }
        if self.has_started() { unrepaired.map_or(Outcome::Healthy, Outcome::NotRepaired) } else { Outcome::Open }
    }

    /// The starts and restarts in place whose dependencies are ready.
    pub fn starts(&self) -> Step {
        let mut step = Step::default();
        for service in self.services.iter().filter(|service| !service.due.is_empty() && self.awaited_by(service).next().is_none()) {
            for container in &service.due {
                if container.is_stopped() {
                    step.starts.push(container.id);
                } else if container.is_running() {
                    step.restarts.insert((service.job.job.key.id.clone(), service.name().clone()));
                }
            }
        }
        step
    }

    /// Stopping a crashing service does not make its release a good one.
    fn stopped_after_crash(&self) -> Option<ServiceFailure> {
        let is_meant = |container: &&&Container| {
            let is_stopped = matches!(container.state, ContainerState::Stopped { is_requested: true, .. });
            is_stopped && container.failures > 0 && container.created_at >= self.release.submitted_at
        };
        let fault = || Fault::Ended("it has crashed, and was then stopped".into());
        self.with_role(Role::Repaired).find_map(|service| Some(service.failure_of(service.containers.iter().find(is_meant)?, fault())))
    }

    fn role(&self, service: &ServiceProgress<'_>) -> Option<Role> {
        self.release.roles.get(service.name()).copied()
    }

    fn with_role(&self, least: Role) -> impl Iterator<Item = &ServiceProgress<'a>> {
        self.services.iter().filter(move |service| self.role(service) >= Some(least))
    }

    /// The dependencies of a service whose conditions do not hold.
    fn awaited_by(&self, service: &ServiceProgress<'a>) -> impl Iterator<Item = &ServiceProgress<'a>> {
        service.group.depends_on.iter().filter_map(|dependency| {
            let needed = self.services.iter().find(|other| *other.name() == dependency.group && !other.is_waived_by(dependency))?;
            if self.sites.is_some() {
                // A site that is broken or not updated must not keep the containers of the others stopped.
                let is_starting =
                    needed.containers.iter().any(|own| own.state == ContainerState::Running(Check::Starting) && !own.is_troubled());
                return (has_due_start(needed) || is_starting).then_some(needed);
            }
            let has_ended = dependency.condition == Some(Condition::Started) && needed.containers.iter().any(|own| own.has_failed());
            (has_ended || !needed.meets(dependency.condition)).then_some(needed)
        })
    }

    fn is_done(&self, service: &ServiceProgress<'_>) -> bool {
        let mut running = service.containers.iter().filter(|container| container.is_running());
        match self.role(service) {
            None => true,
            Some(Role::Unchanged) => !service.containers.iter().any(|container| container.is_troubled() && !container.has_failed()),
            Some(Role::Started) => service.has_started(),
            Some(Role::Repaired | Role::Changed) => {
                service.is_healthy() && running.all(|own| self.ready_at(own) <= self.now && *self.route(own) == Route::Works)
            }
        }
    }

    /// Whether all is well with a service, except for a route that was broken before the release.
    fn lacks_only_old_route(&self, service: &ServiceProgress<'_>) -> bool {
        let routes = || service.containers.iter().filter(|container| container.is_running()).map(|container| self.route(container));
        service.is_healthy()
            && routes().any(|route| matches!(route, Route::StillBroken(_)))
            && routes().all(|route| matches!(route, Route::StillBroken(_) | Route::Works))
    }

    /// When a running container has shown all that it can show.
    fn ready_at(&self, container: &Container) -> Timestamp {
        if container.state != ContainerState::Running(Check::None) {
            return container.last_change;
        }
        let observation = match &self.release.rollback {
            None if self.release.base.jobs.is_empty() => FIRST_OBSERVATION,
            Some(rollback) if self.release.fallback.is_none() && !rollback.spared.contains(&container.service) => RESTORED_OBSERVATION,
            _ => OBSERVATION,
        };
        container.last_start + observation
    }

    /// A rollback is not judged by its routes, because nothing better is left to try.
    fn route<'c>(&self, container: &'c Container) -> &'c Route {
        if self.release.rollback.is_some() { &Route::Works } else { &container.route }
    }

    fn failure(&self) -> Option<ReleaseFailure> {
        let of_service = self.with_role(Role::Started).find_map(ServiceProgress::failed_start).or_else(|| self.obstacle());
        let of_service = of_service.or_else(|| self.with_role(Role::Unchanged).find_map(|service| self.failure_in_role(service)));
        of_service.map(ReleaseFailure::Service).or_else(|| self.failed_deployment()).or_else(|| self.unplaced())
    }

    /// The failure of a container for which others wait: a dependency, or the first replica of a rolling update.
    fn obstacle(&self) -> Option<ServiceFailure> {
        let waits = |service: &&ServiceProgress<'_>| service.is_incomplete() || service.waits_on_a_node() || !service.due.is_empty();
        let mut awaited: Vec<&ServiceProgress<'a>> = self.with_role(Role::Started).filter(waits).collect();
        let mut position = 0;
        while let Some(service) = awaited.get(position).copied() {
            if let Some(failure) = self.lasting_failure(service) {
                return Some(failure);
            }
            for needed in self.awaited_by(service) {
                if waits(&service) && awaited.iter().all(|known| known.name() != needed.name()) {
                    awaited.push(needed);
                }
            }
            position += 1;
        }
        None
    }

    fn failure_in_role(&self, service: &ServiceProgress<'_>) -> Option<ServiceFailure> {
        if self.is_done(service) || self.lacks_only_old_route(service) {
            return None;
        }
        // A service may crash until the others run.
        if !self.has_started() {
            return self.overdue(service);
        }
        match self.role(service)? {
            Role::Changed => self.lasting_failure(service).or_else(|| self.overdue(service)),
            Role::Unchanged if self.others_ready_at(service)?.max(self.release.updated_at) + RECOVERY_PATIENCE <= self.now => {
                service.failure().or_else(|| self.overdue(service))
            }
            _ => None,
        }
    }

    /// A failure that the start of another service does not explain.
    fn lasting_failure(&self, service: &ServiceProgress<'_>) -> Option<ServiceFailure> {
        let failure = service.failure().or_else(|| self.broken_route(service))?;
        let container = service.containers.iter().find(|container| Some(container.id) == failure.container)?;
        let is_lasting = match failure.fault {
            Fault::Crashes(_) => self.others_ready_at(service)? <= container.last_start,
            // A check that failed before the others were ready gets time for its next probe.
            Fault::Unhealthy => {
                let ready_at = self.others_ready_at(service)?;
                ready_at <= container.last_change || ready_at + check_interval(service) <= self.now
            }
            _ => true,
        };
        is_lasting.then_some(failure)
    }

    /// When the other started services were ready, apart from those that fail or need this one. `None`: one is still starting.
    fn others_ready_at(&self, service: &ServiceProgress<'_>) -> Option<Timestamp> {
        let mut ready_at = Timestamp::default();
        let needs_it = |other: &ServiceProgress<'_>| self.deployed.with_dependencies([other.name().clone()]).contains(service.name());
        let needed = self.deployed.with_dependencies([service.name().clone()]);
        for other in self.with_role(Role::Started).filter(|other| !needs_it(other)) {
            if other.absence == Some(Absence::Downloading) {
                return None;
            }
            for container in other.containers.iter().filter(|container| !container.is_troubled()) {
                match container.state {
                    ContainerState::Starting(_) | ContainerState::Running(Check::Starting) => return None,
                    ContainerState::Running(_) if other.group.run_once => return None,
                    ContainerState::Running(Check::None) if needed.contains(other.name()) => {
                        ready_at = ready_at.max(container.last_start + UNCHECKED_START_PATIENCE);
                    }
                    ContainerState::Running(_) => ready_at = ready_at.max(self.ready_at(container)),
                    ContainerState::Completed(_) => ready_at = ready_at.max(container.last_change),
                    _ => {}
                }
            }
        }
        Some(ready_at)
    }

    fn broken_route(&self, service: &ServiceProgress<'_>) -> Option<ServiceFailure> {
        service.containers.iter().find_map(|container| {
            let reason = match self.route(container) {
                Route::Broken(reason) => reason,
                // The other services do not wait for this route, so it must not fail their start.
                Route::StillBroken(reason) if self.has_started() && self.lacks_only_old_route(service) => reason,
                _ => return None,
            };
            let patience = match container.state {
                ContainerState::Running(Check::Passing) => ROUTE_PATIENCE,
                ContainerState::Running(Check::None) => UNCHECKED_START_PATIENCE,
                _ => return None,
            };
            let is_lasting = container.last_change + patience <= self.now && self.role(service) >= Some(Role::Repaired);
            is_lasting.then(|| service.failure_of(container, Fault::BrokenRoute(reason.clone())))
        })
    }

    /// A running deployment has deadlines of its own. A hold or a silent node may last for any time, and a rollback would not end it.
    fn overdue(&self, service: &ServiceProgress<'_>) -> Option<ServiceFailure> {
        let is_silent = self.deployed.containers(service.name()).any(|container| container.state == ContainerState::Unreachable);
        if service.job.is_rolling_out() || service.job.awaits_scheduler || service.absence == Some(Absence::Held) || is_silent {
            return None;
        }
        let created = service.containers.iter().map(|container| container.created_at);
        let first_runs = service.containers.iter().filter(|container| container.failures == 0).map(|container| container.last_start);
        let times = created.chain(first_runs).chain(service.job.rollout().map(|rollout| rollout.modified_at));
        let deadline = times.fold(self.release.updated_at, Timestamp::max) + Observation::of_update(service.group).healthy_deadline;
        let container = service.containers.first().map(|container| container.id);
        (deadline <= self.now).then(|| ServiceFailure { service: service.name().clone(), container, fault: Fault::Overdue })
    }

    fn failed_deployment(&self) -> Option<ReleaseFailure> {
        let is_own = |running: &&DeployedJob| self.release.base.jobs.get(&running.job.key.id) != Some(&running.job.version);
        let (job, rollout) =
            self.deployed.running().filter(is_own).find_map(|running| {
                Some((&running.job, running.rollout().filter(|rollout| rollout.status == DeploymentStatus::Failed)?))
            })?;
        // A deployment also waits for the services that were broken before, and stays failed after a recovery.
        let is_excuse = |service: &ServiceProgress<'_>| {
            self.role(service) != Some(Role::Changed) && self.deployed.containers(service.name()).any(Container::is_troubled)
        };
        if self.has_started() && (self.services.iter().any(is_excuse) || !self.release.phase.is_open()) {
            return None;
        }
        let cause = self.with_role(Role::Started).find_map(ServiceProgress::failure).map(ReleaseFailure::Service);
        Some(cause.unwrap_or_else(|| ReleaseFailure::Deployment(job.key.id.clone(), rollout.description.clone())))
    }

    /// A service that loses its node after its start says nothing about the release.
    fn unplaced(&self) -> Option<ReleaseFailure> {
        if self.release.started_at.is_some() && self.release.rollback.is_none() {
            return None;
        }
        let lacks_place = |service: &&ServiceProgress<'_>| service.is_incomplete() && service.absence != Some(Absence::Held);
        self.with_role(Role::Started).filter(lacks_place).find_map(|service| {
            let unplaced = service.job.unplaced.get(service.name())?;
            if unplaced.is_temporary && service.job.rollout().is_some_and(|rollout| !rollout.downloading.is_empty()) {
                // The download goes on when its node returns.
                return None;
            }
            let patience = if unplaced.is_temporary { NODE_PATIENCE } else { PLACEMENT_PATIENCE };
            let is_lasting = service.job.is_evaluated && unplaced.since.max(self.release.updated_at) + patience <= self.now;
            is_lasting.then(|| ReleaseFailure::Unplaced(service.job.job.key.id.clone(), unplaced.cause.clone()))
        })
    }
}

fn has_due_start(service: &ServiceProgress<'_>) -> bool {
    service.due.iter().any(|container| container.is_stopped())
}

/// The time until a service's health check has a new result, with Docker's default.
fn check_interval(service: &ServiceProgress<'_>) -> Duration {
    let mut checks = service.group.tasks.iter().flat_map(|task| task.config.blocks("healthcheck"));
    checks.find_map(|check| check.duration("interval")).unwrap_or(Duration::from_secs(30)) + Duration::from_secs(2)
}

/// Whether containers are still ending, because their service is smaller or gone.
pub(super) fn has_surplus(deployed: &Deployed) -> bool {
    deployed.jobs.iter().any(|DeployedJob { job, containers, .. }| {
        let mut live = containers.iter().filter(|container| container.is_live && container.state != ContainerState::Unreachable);
        live.any(|own| job.stop || (!own.is_wanted && job.group(&own.service).is_none_or(|group| own.index >= group.count)))
    })
}
