//! The API's form of a project with the progress of its services.

use std::collections::BTreeSet;

use crate::types::project::{ProjectContainer, ProjectService, ProjectStatus};
use pannier_model::DeploymentStatus;
use pannier_model::project_release::ReleaseFailure;
use pannier_releases::{Container, Deployed, ServiceProgress, survey};

pub fn status(deployed: &Deployed) -> ProjectStatus {
    let services = survey(deployed);
    ProjectStatus {
        namespace: deployed.key.namespace.to_string(),
        name: deployed.key.id.to_string(),
        jobs: super::strings(deployed.running().map(|running| &running.job.key.id)),
        current_release: deployed
            .current()
            .filter(|_| deployed.is_released() && deployed.running().next().is_some())
            .map(|current| current.number),
        previous_release: deployed.previous().map(|previous| previous.number),
        latest_release: deployed.latest().map(|latest| super::release(deployed, latest)),
        services: services.iter().map(|service| describe(service, &services)).collect(),
    }
}

fn describe<'a>(service: &ServiceProgress<'a>, all: &[ServiceProgress<'a>]) -> ProjectService {
    let start_failure = service.failed_start().map(ReleaseFailure::Service).or_else(|| obstacle(service, all));
    let failure = service.failure().map(ReleaseFailure::Service);
    ProjectService {
        name: service.name().to_string(),
        job_id: service.job.job.key.id.to_string(),
        started: service.has_started(),
        healthy: service.is_healthy(),
        waiting: service.waiting().unwrap_or_default(),
        containers: service.containers.iter().copied().map(container).collect(),
        start_failure: start_failure.as_ref().map(Into::into),
        failure: failure.or(start_failure).as_ref().map(Into::into),
    }
}

fn container(own: &Container) -> ProjectContainer {
    ProjectContainer { alloc_id: own.id.to_string(), name: own.name(), state: own.state.to_string(), healthy: own.is_healthy }
}

/// Why the missing containers of a service wait in vain: for its first replica, a dependency, a place or their deployment.
fn obstacle<'a>(service: &ServiceProgress<'a>, all: &[ServiceProgress<'a>]) -> Option<ReleaseFailure> {
    if !waits(service) {
        return None;
    }
    let mut seen = BTreeSet::from([service.name()]);
    let mut open = vec![service];
    while let Some(awaited) = open.pop() {
        if let Some(failure) = awaited.failure() {
            return Some(ReleaseFailure::Service(failure));
        }
        if !waits(awaited) {
            continue;
        }
        if let Some(unplaced) = awaited.job.unplaced.get(awaited.name()).filter(|unplaced| !unplaced.is_temporary) {
            return Some(ReleaseFailure::Unplaced(awaited.job.job.key.id.clone(), unplaced.cause.clone()));
        }
        for dependency in &awaited.group.depends_on {
            let Some(needed) = all.iter().find(|other| *other.name() == dependency.group && !other.is_waived_by(dependency)) else {
                continue;
            };
            let has_ended = needed.containers.iter().copied().any(Container::has_failed);
            if (has_ended || !needed.meets(dependency.condition)) && seen.insert(needed.name()) {
                open.push(needed);
            }
        }
    }
    let failed = service.job.rollout().filter(|rollout| rollout.status == DeploymentStatus::Failed)?;
    Some(ReleaseFailure::Deployment(service.job.job.key.id.clone(), failed.description.clone()))
}

fn waits(service: &ServiceProgress<'_>) -> bool {
    (service.is_incomplete() || service.waits_on_a_node()) && service.job.is_evaluated
}
