//! Takes the latest release of a project to its next phase.
//!
//! ```text
//! RollingOut -> Observing -> Succeeded
//!      |            |
//!      +------------+------> GoingBack -> RolledBack
//!                   +------> Failed, if the release may not go back, or that would repair nothing
//! ```
//!
//! The first release of a project has nothing to restore. If it fails, `compose up` stops the project, unless only the port of a route is
//! closed. A renamed project of a Git source is left as it is while it takes over the routes of the old one. With `--no-rollback`, a job
//! still reverts itself after a failed download or migration, or with `failure_action: rollback`; in a project with `sites`, only the
//! failed nodes roll back. A newer release takes over the observation of an unfinished one.

mod ended;
mod going_back;
mod judge;
mod sites;
mod sparing;

use std::collections::BTreeSet;

use self::judge::{Judge, Outcome};
pub use self::sites::{is_cancelled_at_sites, rollback_misses_sites, wait_for_sites};
pub(crate) use self::sparing::runs_since;
use crate::{Container, Deployed, JobAction, Writes};
use pannier_model::actor::ActorKind;
use pannier_model::project_release::{Fault, ProjectRelease, ReleaseFailure, ReleasePhase, Role};
use pannier_model::{AllocId, DeploymentStatus, Text};
use pannier_util::clock::Timestamp;

/// Starts and restarts are repeated in each step until the nodes have reported them.
#[derive(Default)]
pub struct Step {
    pub writes: Writes,
    /// Stopped containers to start.
    pub starts: Vec<AllocId>,
    /// Running services to restart, each with the id of its job first.
    pub restarts: BTreeSet<(Text, Text)>,
}

/// Whether [`step`] can still change this release, if it is the latest one. Services may recover after a failure.
pub fn needs_steps(release: &ProjectRelease) -> bool {
    let has_failed_rollback = release.rollback.as_ref().is_some_and(|rollback| rollback.failure.is_some());
    release.phase.is_open() || release.phase == ReleasePhase::Failed || has_failed_rollback
}

/// Whether the release has failed because a container does not listen at the port of its route.
pub fn has_broken_route(release: &ProjectRelease) -> bool {
    release.failure.as_ref().is_some_and(is_broken_route)
}

fn is_broken_route(failure: &ReleaseFailure) -> bool {
    matches!(failure, ReleaseFailure::Service(failed) if matches!(failed.fault, Fault::BrokenRoute(_)))
}

pub fn step(deployed: &Deployed, now: Timestamp) -> Step {
    let Some(release) = deployed.latest().filter(|latest| needs_steps(latest)) else { return Step::default() };
    if let Some(writes) = after_other_change(deployed, release, now) {
        return Step { writes, ..Step::default() };
    }
    let judge = Judge::new(deployed, release, now);
    let writes = match (release.phase, judge.outcome()) {
        (ReleasePhase::RollingOut, _) if judge.has_started() => finish_start(deployed, release, now),
        (_, Outcome::Healthy) => succeed(deployed, release, now),
        (ReleasePhase::GoingBack, Outcome::Failed(failure) | Outcome::NotRepaired(failure)) => {
            going_back::after_failed_rollback(deployed, release, failure, now)
        }
        (ReleasePhase::RollingOut | ReleasePhase::Observing, Outcome::Failed(failure)) => going_back::fail(deployed, release, failure, now),
        (ReleasePhase::Observing, Outcome::NotRepaired(failure)) => leave(release, failure, now),
        (ReleasePhase::RolledBack, _) => going_back::retry(deployed, release, now),
        _ => return judge.starts(),
    };
    Step { writes, ..Step::default() }
}

/// Treats the latest release as failed. The writes are empty if it has ended, or is going back.
pub fn cancel(deployed: &Deployed, now: Timestamp) -> Writes {
    match deployed.latest().filter(|latest| latest.phase.is_open() && latest.rollback.is_none()) {
        Some(release) => after_other_change(deployed, release, now)
            .unwrap_or_else(|| going_back::fail(deployed, release, ReleaseFailure::Cancelled, now)),
        None => Writes::default(),
    }
}

/// Ends the latest release after the cluster has refused the writes of its rollback for this reason.
pub fn give_up(deployed: &Deployed, refused: &Writes, reason: &str, now: Timestamp) -> Writes {
    let Some(release) = deployed.latest() else { return Writes::default() };
    let cause = refused.releases.last().and_then(|refused| refused.failure.as_ref());
    let failure = ReleaseFailure::Refused(cause.map_or_else(|| reason.into(), |cause| format!("{reason}; before that, {cause}").into()));
    if release.rollback.is_some() { going_back::end(release, Some(failure), now) } else { leave(release, failure, now) }
}

/// An open release after another change of its project.
pub(crate) fn interrupted(deployed: &Deployed, release: &ProjectRelease, now: Timestamp) -> ProjectRelease {
    let all = deployed.jobs.iter().flat_map(|job| &job.containers);
    let mut changed = all.filter(|container| release.roles.get(&container.service) == Some(&Role::Changed));
    // The containers of a stopped project are no longer wanted, but still tell of their crashes.
    let has_crashed = |container: &Container| container.created_at >= release.submitted_at && container.failures > 0;
    let is_failing = changed.any(|container| if container.is_wanted { container.is_troubled() } else { has_crashed(container) });
    let phase = match release.phase {
        ReleasePhase::GoingBack => ReleasePhase::RolledBack,
        ReleasePhase::Observing if !is_failing => ReleasePhase::Superseded,
        _ => ReleasePhase::Abandoned,
    };
    in_phase(release, phase, now)
}

fn in_phase(release: &ProjectRelease, phase: ReleasePhase, now: Timestamp) -> ProjectRelease {
    ProjectRelease { phase, updated_at: now, ..release.clone() }
}

fn leave(release: &ProjectRelease, failure: ReleaseFailure, now: Timestamp) -> Writes {
    Writes::of_release(ProjectRelease { failure: Some(failure), ..in_phase(release, ReleasePhase::Failed, now) })
}

/// `None` if the jobs still are those of the release. The change of someone else must not be undone.
fn after_other_change(deployed: &Deployed, release: &ProjectRelease, now: Timestamp) -> Option<Writes> {
    let is_schedule = |id: &str| id.starts_with(&pannier_model::Job::one_off_prefix(&deployed.key.id));
    let is_changed = |(id, version): &(&Text, &u64)| !is_schedule(id) && deployed.job(id).is_none_or(|job| !job.continues(**version));
    let (id, version) = release.last_jobs().iter().find(is_changed)?;
    if !release.phase.is_open() {
        return Some(Writes::default());
    }
    // A deployment reverts its job if the release does not go back, and on servers that know no releases.
    let reverted = deployed.job(id).filter(|job| job.job.submitter.as_ref().is_some_and(|actor| actor.kind == ActorKind::AutoRevert));
    let failed = reverted.and_then(|job| job.rollouts.get(version)).filter(|rollout| rollout.status == DeploymentStatus::Failed);
    Some(match failed.map(|rollout| ReleaseFailure::Deployment(id.clone(), rollout.description.clone())) {
        Some(failure) if release.rollback.is_some() => going_back::end(release, Some(failure), now),
        Some(failure) => going_back::fail(deployed, release, failure, now),
        None => Writes::of_release(interrupted(deployed, release, now)),
    })
}

/// Stops the removed jobs, and begins the observation when all surplus containers have ended.
fn finish_start(deployed: &Deployed, release: &ProjectRelease, now: Timestamp) -> Writes {
    let mut writes = stop_removed_jobs(deployed, release);
    if writes.is_empty() && !judge::has_surplus(deployed) {
        writes.releases.push(ProjectRelease { started_at: Some(now), ..in_phase(release, ReleasePhase::Observing, now) });
    }
    writes
}

fn stop_removed_jobs(deployed: &Deployed, release: &ProjectRelease) -> Writes {
    let mut writes = Writes { submitter: release.author.clone(), ..Writes::default() };
    for job in deployed.running().map(|running| &running.job).filter(|job| !release.jobs.contains_key(&job.key.id)) {
        if job.groups.iter().all(|group| release.changes.contains_key(&group.name)) {
            writes.add_job(deployed, &job.key.id, JobAction::Stop);
        }
    }
    writes
}

fn succeed(deployed: &Deployed, release: &ProjectRelease, now: Timestamp) -> Writes {
    if release.rollback.is_some() {
        return if judge::has_surplus(deployed) { Writes::default() } else { going_back::end(release, None, now) };
    }
    let started_at = release.started_at.or(Some(now));
    let succeeded = ProjectRelease { failure: None, started_at, ..in_phase(release, ReleasePhase::Succeeded, now) };
    Writes { releases: vec![succeeded], ..stop_removed_jobs(deployed, release) }
}
