//! Undoes a failed release.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::sparing::{needs_stop_first, reversion};
use super::{in_phase, is_broken_route, leave};
use crate::data_moves::have_outdated_data;
use crate::{Container, Deployed, DeployedJob, JobAction, Reversion, ServiceProgress, Writes, survey};
use pannier_model::actor::ActorKind;
use pannier_model::project_release::{NewProject, ProjectRelease, ReleaseFailure, ReleasePhase, Role, Rollback};
use pannier_model::{DeploymentStatus, TaskGroup, Text};
use pannier_util::clock::Timestamp;

/// The pause before a failed rollback tries again.
const FIRST_RETRY: Duration = Duration::from_secs(30);

pub(super) fn fail(deployed: &Deployed, release: &ProjectRelease, failure: ReleaseFailure, now: Timestamp) -> Writes {
    let may_stop = match release.policy.new_project {
        // A closed port may belong to a slow first start, which a stop would interrupt each time.
        _ if is_broken_route(&failure) => false,
        NewProject::KeepsTrying => failure == ReleaseFailure::Cancelled,
        NewProject::StopsUnlessStarted => release.started_at.is_none() || failure == ReleaseFailure::Cancelled,
        NewProject::StopsUnlessHealthy => true,
    };
    let settings = failure.service().and_then(|service| release.definition.services.get(service));
    let is_at_sites = deployed.running().any(|running| running.job.is_project_at_sites());
    let serves = deployed.running().flat_map(|running| &running.containers).any(Container::is_running);
    if is_at_sites && serves && release.base.jobs.is_empty() && failure != ReleaseFailure::Cancelled {
        // One broken site must not stop a new project at all the others.
        return leave(release, failure, now);
    }
    let asks_for_pause = match failure {
        // A site fails as a whole.
        ReleaseFailure::Deployment(..) if is_at_sites => release.definition.services.values().any(|settings| settings.pauses_on_failure),
        _ => settings.is_some_and(|settings| settings.pauses_on_failure),
    };
    let pauses = asks_for_pause && !release.base.jobs.is_empty();
    if pauses || !release.policy.goes_back || (release.base.jobs.is_empty() && !may_stop) {
        return leave(release, failure, now);
    }
    let mut failed = ProjectRelease { failure: Some(failure.clone()), ..release.clone() };
    let is_inherited = |service: &Text| !release.changes.contains_key(service) && release.roles.get(service) == Some(&Role::Changed);
    if (failure.service().is_some_and(is_inherited) || (release.jobs == release.base.jobs && failure != ReleaseFailure::Cancelled))
        && let Some(fallback) = failed.fallback.take()
        && !have_outdated_data(deployed, &fallback.jobs)
    {
        failed.base = fallback;
    }
    if have_outdated_data(deployed, &failed.base.jobs) {
        return leave(release, failure, now);
    }
    let writes = restore(deployed, &failed, &failure, now);
    let spares = writes.releases.iter().filter_map(|next| next.rollback.as_ref()).any(|rollback| !rollback.spared.is_empty());
    if is_at_sites && spares {
        // A rollback skips the stages, so it would bring the spared services' new images to all other sites.
        return leave(release, failure, now);
    }
    if writes.jobs.is_empty() && deployed.is_released() { leave(release, failure, now) } else { writes }
}

/// Tries what is left: the old image for a spared service, stopping before starting, or the state before an unproved base.
pub(super) fn after_failed_rollback(deployed: &Deployed, release: &ProjectRelease, failure: ReleaseFailure, now: Timestamp) -> Writes {
    let mut writes = restore(deployed, release, &failure, now);
    let is_of_changed = failure.service().is_some_and(|service| release.roles.get(service) == Some(&Role::Changed));
    if writes.jobs.is_empty()
        && is_of_changed
        && let Some(base) = release.fallback.clone()
        && !have_outdated_data(deployed, &base.jobs)
    {
        writes = restore(deployed, &ProjectRelease { base, fallback: None, ..release.clone() }, &failure, now);
    }
    if writes.jobs.is_empty() { end(release, Some(failure), now) } else { writes }
}

/// Repeats the deployments of a rollback that have failed halfway, because nobody would submit it again. Each pause is twice as long.
pub(super) fn retry(deployed: &Deployed, release: &ProjectRelease, now: Timestamp) -> Writes {
    let mut writes = Writes { submitter: Some(Arc::new(ActorKind::AutoRevert.into())), ..Writes::default() };
    let services = survey(deployed);
    for current in deployed.running() {
        let Some(failed) = current.rollout().filter(|rollout| rollout.status == DeploymentStatus::Failed) else { continue };
        let pause = current.job.submit_time.since(release.updated_at).max(FIRST_RETRY);
        let is_unfinished = |service: &ServiceProgress<'_>| {
            let has_ended = !service.group.run_once && service.containers.iter().any(|container| container.has_failed());
            service.job.job.key == current.job.key && (service.is_incomplete() || (has_ended && service.group.reschedule.unlimited))
        };
        let has_failed_step = current.failed_steps.iter().any(|name| deployed.is_step(name));
        if failed.modified_at + pause <= now && !has_failed_step && services.iter().any(is_unfinished) {
            writes.add_job(deployed, &current.job.key.id, JobAction::Retry);
        }
    }
    writes
}

pub(super) fn end(release: &ProjectRelease, failure: Option<ReleaseFailure>, now: Timestamp) -> Writes {
    let rollback = release.rollback.clone().map(|rollback| Rollback { failure, ..rollback });
    Writes::of_release(ProjectRelease { rollback, ..in_phase(release, ReleasePhase::RolledBack, now) })
}

/// Gives each job its version of the release's base.
fn restore(deployed: &Deployed, release: &ProjectRelease, failure: &ReleaseFailure, now: Timestamp) -> Writes {
    let mut writes = Writes { submitter: Some(Arc::new(ActorKind::AutoRevert.into())), ..Writes::default() };
    writes.deleted_variables.clone_from(&release.created_variables);
    let repeated = deployed.latest().filter(|stored| stored.base == release.base).and_then(|stored| stored.rollback.as_ref());
    let mut all_spared = BTreeSet::new();
    for current in &deployed.jobs {
        let id = &current.job.key.id;
        let Some(version) = release.base.jobs.get(id) else {
            if !current.job.stop && release.last_jobs().contains_key(id) {
                writes.add_job(deployed, id, JobAction::Stop);
            }
            continue;
        };
        // Somebody may have stopped or changed a schedule meanwhile.
        let is_foreign = current.job.periodic.is_some() && release.last_jobs().get(id).is_some_and(|own| !current.continues(*own));
        let Some(earlier) = current.version(*version) else { continue };
        if is_foreign || release.last_jobs().get(id) == Some(version) {
            continue;
        }
        let reversion = reversion(current, earlier, failure, repeated);
        let needed = reversion.job.groups.iter().filter(|group| group.variable_mark().is_some());
        for group in needed {
            writes.deleted_variables.remove(&*earlier.variable_path(&group.name));
        }
        all_spared.extend(reversion.spared.iter().cloned());
        if is_change(current, &reversion, repeated) {
            writes.add_job(deployed, id, JobAction::Revert(Box::new(reversion)));
        }
    }
    for write in &mut writes.jobs {
        let after_base = release.base.jobs.get(&write.id).map(|version| version + 1);
        write.failed_since = after_base.or(release.jobs.get(&write.id).copied());
    }
    writes.restored_values.clone_from(&release.set_values);
    let mut next = in_phase(release, ReleasePhase::GoingBack, now);
    next.roles.retain(|service, role| *role > Role::Unchanged || failure.service() == Some(service));
    for service in release.changes.keys() {
        next.roles.entry(service.clone()).or_insert(Role::Started);
    }
    renew_starts(deployed, &mut next, &all_spared);
    next.rollback = Some(Rollback { jobs: writes.versions(deployed), spared: all_spared, failure: None });
    writes.releases.push(next);
    writes
}

/// Stopped containers still start. A container that has restarted after a dependency does so again when that goes back.
fn renew_starts(deployed: &Deployed, release: &mut ProjectRelease, spared: &BTreeSet<Text>) {
    release.starts.retain(|(service, index), started_at| {
        let follows = release.definition.services.get(service).is_some_and(|settings| !settings.restarts_with.is_subset(spared));
        let running = deployed.containers(service).find(|container| container.index == *index && container.is_running());
        match running.and_then(|container| container.started_at) {
            Some(latest) if follows => std::mem::replace(started_at, latest) != latest,
            _ => deployed.containers(service).any(Container::is_stopped),
        }
    });
}

/// Whether the reversion does anything. A second one to the same base has to try something new, so that rollbacks come to an end.
fn is_change(current: &DeployedJob, reversion: &Reversion, repeated: Option<&Rollback>) -> bool {
    let job = &reversion.job;
    match repeated {
        Some(rollback) => {
            let gives_up_service = |group: &TaskGroup| rollback.spared.contains(&group.name) && !reversion.spared.contains(&group.name);
            current.job.groups.iter().any(|group| gives_up_service(group) || needs_stop_first(current, group))
        }
        None => {
            let mut restored = job.groups.iter().filter(|group| !reversion.spared.contains(&group.name));
            !current.job.same_specification(job) || restored.any(|group| job.has_other_digests(&current.job, group))
        }
    }
}
