//! Finds the versions that a requested rollback restores.

use std::sync::Arc;

use super::{Draft, Refusal};
use crate::step::runs_since;
use crate::{Deployed, RollbackTarget, SubmittedJob, edit};
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ReleasePhase, Versions};
use pannier_model::sparing::spared_groups;
use pannier_model::{Job, Task, TaskGroup, Text};

/// The number of a release, if the versions are those of one, and the versions.
type Restored<'a> = (Option<u64>, Vec<&'a Arc<Job>>);

impl Draft<'_> {
    pub(super) fn restore(&mut self, target: RollbackTarget) -> Result<ReleaseCause, Refusal> {
        let deployed = self.deployed;
        let (number, versions) = match target {
            RollbackTarget::Previous => of_release(deployed, previous(deployed)?)?,
            RollbackTarget::Release(number) => of_release(deployed, deployed.release(number).ok_or(Refusal::UnknownRelease(number))?)?,
            RollbackTarget::JobVersion(version) => beside_version(deployed, version)?,
        };
        self.jobs.clear();
        for version in versions {
            let mut job = Job { stop: false, ..Job::clone(version) };
            if let Some(current) = deployed.running_job(&job.key.id) {
                edit::keep_pause(&mut job, current);
            }
            self.retried.extend(job.groups.iter().map(|group| group.name.clone()));
            self.jobs.push(SubmittedJob { job, source: None });
        }
        Ok(ReleaseCause::Rollback(number))
    }
}

/// Why a rollback without a number would be refused now.
pub fn rollback_refusal(deployed: &Deployed) -> Option<Refusal> {
    previous(deployed).err()
}

fn previous(deployed: &Deployed) -> Result<&ProjectRelease, Refusal> {
    if deployed.jobs.is_empty() {
        return Err(Refusal::NotDeployed(deployed.key.id.clone()));
    }
    // Someone who has seen a release fail may not know that it was undone, and does not want to go back twice.
    let undone = deployed.latest().filter(|latest| latest.rollback.as_ref().is_some_and(|rollback| !rollback.jobs.is_empty()));
    if let Some(latest) = undone.filter(|_| deployed.is_released()) {
        return Err(refusal_after_rollback(latest));
    }
    let previous = deployed.previous().ok_or(Refusal::NoPreviousRelease)?;
    let (_, jobs) = of_release(deployed, previous)?;
    let later = deployed.releases.iter().filter(|release| release.number > previous.number);
    let mut spared = later.filter_map(|release| release.rollback.as_ref()).flat_map(|rollback| &rollback.spared);
    let gets_old_image = |service: &&Text| {
        let both = jobs.iter().find_map(|job| job.group(service)).zip(deployed.service(service));
        let is_renamed = |new: &TaskGroup| jobs.iter().any(|job| job.groups.iter().any(|old| new.takes_data_of(job, &old.name)));
        (both.is_none() && deployed.service(service).is_some_and(is_renamed)) || both.is_some_and(|(old, new)| has_other_image(old, new))
    };
    match spared.find(gets_old_image).cloned().or_else(|| kept_at_sites(deployed, &jobs)) {
        Some(service) => Err(Refusal::Spared { service, release: previous.number }),
        None => Ok(previous),
    }
}

/// The project has not gone back while a service is spared.
fn refusal_after_rollback(undone: &ProjectRelease) -> Refusal {
    let spared = undone.rollback.as_ref().and_then(|rollback| rollback.spared.first());
    match (spared, undone.base.release) {
        (None, _) => Refusal::AlreadyBack(undone.number),
        (Some(service), Some(release)) => Refusal::Spared { service: service.clone(), release },
        (Some(_), None) => Refusal::NoPreviousRelease,
    }
}

/// A service of a failed or unfinished release to sites that an automatic rollback to the `restored` jobs would spare.
fn kept_at_sites(deployed: &Deployed, restored: &[&Arc<Job>]) -> Option<Text> {
    if deployed.latest()?.phase == ReleasePhase::Succeeded {
        return None;
    }
    let current = deployed.running().find(|running| running.job.is_project_at_sites())?;
    let earlier = restored.iter().find(|job| job.key == current.job.key)?;
    spared_groups(earlier, &runs_since(current, earlier, None)).first().map(|kept| kept.group.name.clone())
}

fn has_other_image(old: &TaskGroup, new: &TaskGroup) -> bool {
    !old.tasks.iter().map(Task::image).eq(new.tasks.iter().map(Task::image))
}

fn of_release<'a>(deployed: &'a Deployed, release: &ProjectRelease) -> Result<Restored<'a>, Refusal> {
    Ok((Some(release.number), deployed.jobs_in(release, &release.jobs).ok_or(Refusal::PurgedJob(release.number))?))
}

/// A version of the main job, with the other jobs of the last release that had no newer one. Without such a release, the others stay.
fn beside_version(deployed: &Deployed, version: u64) -> Result<Restored<'_>, Refusal> {
    let id = &deployed.key.id;
    let main = deployed.job(id).and_then(|main| main.version(version)).ok_or(Refusal::UnknownVersion)?;
    let is_old_enough = |versions: &Versions| versions.get(id).is_some_and(|own| *own <= version);
    let found = deployed.releases.iter().rev().find_map(|release| {
        let undone = release.rollback.as_ref().map(|rollback| (release.base.release, &rollback.jobs));
        let mut states = undone.into_iter().chain([(Some(release.number), &release.jobs)]);
        let (number, versions) = states.find(|(_, versions)| is_old_enough(versions))?;
        Some(deployed.jobs_in(release, versions).map(|jobs| (number, jobs)).ok_or(Refusal::PurgedJob(release.number)))
    });
    let (number, mut jobs) = found.transpose()?.unwrap_or_else(|| (None, deployed.running().map(|running| &running.job).collect()));
    jobs.retain(|job| job.key != main.key);
    jobs.push(main);
    Ok((number, jobs))
}
