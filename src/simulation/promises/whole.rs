//! "whole" for Compose projects: a release ends, with all of its parts or none, and its record tells the truth.
//!
//! Here a release is what the owner has built, and a record is what the cluster stores about deploying it.

use std::sync::Arc;
use std::time::Duration;

use super::{Breach, Violation};
use crate::machine::Machine;
use crate::scenario::job_file::{release_of, release_of_group};
use crate::scenario::project::{WORKER, has_schedule, items_of, schedule_key, secret_of, variable_of};
use crate::scenario::{Act, Behaviour, Feature, JobAct, NodeAct, job_key};
use crate::tasks::{Role, Task};
use crate::world::World;
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ReleaseFailure, ReleasePhase};
use pannier_model::{Job, StopReason};
use pannier_state::State;

/// A fault may affect a release that is requested this long after its end.
const AFTERMATH: Duration = Duration::from_secs(90);

impl World {
    pub fn latest_record(&self, app: usize) -> Option<&Arc<ProjectRelease>> {
        self.state.latest_release(&job_key(app))
    }

    pub fn tell_records(&mut self, app: usize, before: &State) {
        let state = Arc::clone(&self.state);
        let key = job_key(app);
        for record in state.releases_of_project(&key).filter(|record| record.modify_index > before.index()) {
            self.tell(format_args!("  app-{app}, {}", describe(record)));
        }
    }
}

pub fn describe(record: &ProjectRelease) -> String {
    let failure = record.failure.as_ref().map(|failure| format!(", {failure}")).unwrap_or_default();
    let rollback = record.rollback.as_ref().map(|rollback| format!(", {rollback:?}")).unwrap_or_default();
    format!(
        "record {} ({:?}, release {}): {:?}{failure}{rollback}",
        record.number,
        record.cause,
        record.commit.as_deref().unwrap_or("?"),
        record.phase
    )
}

fn release_in(record: &ProjectRelease) -> Option<usize> {
    record.commit.as_ref()?.parse().ok()
}

/// Whether all instances work with a good release, and nothing is being deployed.
pub fn works(world: &World, app: usize) -> bool {
    let Some(job) = world.job(app).filter(|job| !job.stop) else { return false };
    let good = world.working(app).filter(|task| task.release == release_of(job) && world.behaviour(task) == Behaviour::Good);
    good.count() == job.groups[0].count as usize && world.latest_record(app).is_some_and(|record| !record.phase.is_open())
}

pub fn has_met_fault(world: &World, release: usize) -> bool {
    let since = world.releases[release].requested_at.saturating_sub(AFTERMATH);
    world.episodes.iter().any(|episode| episode.act.is_fault() && episode.disturbs_until() > since)
}

/// Whether a fault has failed the migration of a project that did not run. There is no way back, and only `up` repeats a migration.
pub fn has_failed_first_step(world: &World, app: usize, job: &Job) -> bool {
    let has_failed = world.latest_record(app).is_some_and(|record| record.phase == ReleasePhase::Failed && record.base.jobs.is_empty());
    has_failed && has_met_fault(world, release_of(job)) && world.state.steps(job).iter().any(|step| step.failed > 0)
}

/// Only a hold lets a version from before `down` start again.
pub fn check_version(world: &World, task: &Task) -> Option<Violation> {
    if !world.app(task.app).has(Feature::Project) || world.episodes.iter().any(|episode| episode.act == Act::Node(NodeAct::Hold)) {
        return None;
    }
    let own = world.state.allocation(task.allocation)?;
    let meanwhile = own.job.modify_index..own.create_index;
    let was_stopped = world.state.job_versions(&own.job.key).iter().any(|job| job.stop && meanwhile.contains(&job.job_modify_index));
    was_stopped.then(|| Violation::of_task(Breach::MixedReleases, task, "is of a version from before the stop of its project"))
}

/// Only its own release, or a stop of the project, ends a migration before its time.
pub fn check_stop(world: &mut World, task: &Task) {
    let state = Arc::clone(&world.state);
    let Some(run) = state.allocation(task.allocation).filter(|_| task.role == Role::Migrate) else { return };
    let Some(own) = state.specification(&run.job).filter(|_| StopReason::of(run) == Some(StopReason::NotNeeded)) else { return };
    let versions = state.job_versions(&run.job.key);
    let mut later = versions.iter().rev().filter(|job| job.job_modify_index > run.create_index);
    let Some(next) = later.find(|job| job.stop || !job.differs_only_in_counts(own)) else { return };
    let successor = state.releases_of_project(&run.job.key).find(|record| record.create_index == next.job_modify_index);
    // A fault may have hidden the migration from the leader.
    if let Some(record) = successor.filter(|_| !has_met_fault(world, task.release)) {
        world.report(Violation::of_task(Breach::StepKilled, task, format_args!("is stopped for {}", describe(record))));
    }
}

/// Judges each ended release at once, because the owner replaces a bad one later.
pub fn check(world: &mut World) {
    for app in 0..world.apps.len() {
        let Some(record) = world.latest_record(app).filter(|record| !record.phase.is_open()) else { continue };
        if let Some(violation) = untrue_outcome(world, app, record).or_else(|| remaining_bad_release(world, app)) {
            world.report(violation);
        }
    }
}

/// Whether the cluster can know that this release never works.
fn is_plainly_bad(world: &World, app: usize, release: usize) -> bool {
    match world.releases[release].behaviour {
        Behaviour::FailsCheck | Behaviour::HasNoImage => true,
        // A single instance is healthy from its start, and a fault can delay the report of its crash beyond the observation.
        Behaviour::CrashesAtOnce => !(world.app(app).is_single() && has_met_fault(world, release)),
        _ => false,
    }
}

fn untrue_outcome(world: &World, app: usize, record: &ProjectRelease) -> Option<Violation> {
    let release = release_in(record).filter(|_| matches!(record.cause, ReleaseCause::Files(_)))?;
    let is_disturbed = world.episodes.iter().any(|episode| match episode.act {
        Act::Job(act) => matches!(act, JobAct::MoveVolume | JobAct::SwitchToStandby | JobAct::Restore),
        Act::Node(act) => act != NodeAct::Hold,
        Act::Fault(_) => true,
        Act::Neighbour(_) | Act::Upgrade(_) => false,
    });
    let has_failed = record.failure.as_ref().is_some_and(|failure| *failure != ReleaseFailure::Cancelled);
    // A project that did not run is observed only for a moment.
    let truth = if record.phase == ReleasePhase::Succeeded && !record.base.jobs.is_empty() && is_plainly_bad(world, app, release) {
        "has never worked"
    } else if has_failed && !is_disturbed && world.releases[release].behaviour == Behaviour::Good {
        "is good, and nothing has disturbed it"
    } else {
        return None;
    };
    Some(Violation::of_app(Breach::UntrueOutcome, app, format_args!("release {release} {truth}; {}", describe(record))))
}

fn remaining_bad_release(world: &World, app: usize) -> Option<Violation> {
    let release = release_of(world.job(app).filter(|job| !job.stop)?);
    (world.releases[release].has_way_back && is_plainly_bad(world, app, release))
        .then(|| Violation::of_app(Breach::BadReleaseStays, app, format_args!("it worked before release {release}, and has not gone back")))
}

/// Why a project is not whole yet. Its main job is stopped, or all instances of its main service work as that job describes them.
pub fn problem(world: &World, machines: &[Machine], app: usize, job: &Job) -> Option<Violation> {
    let violation = |breach, text: String| Some(Violation::of_app(breach, app, text));
    let Some(record) = world.latest_record(app) else { return violation(Breach::UntrueOutcome, "it has no record".to_owned()) };
    if record.phase.is_open() {
        return violation(Breach::OpenRelease, describe(record));
    }
    let release = release_of_group(job.group(WORKER).expect("each release has a worker"));
    let expected = (!job.stop).then_some(release);
    let workers = world.tasks.iter().filter(|task| task.app == app && task.role == Role::Worker && task.is_alive());
    let workers: Vec<usize> = workers.map(|task| task.release).collect();
    if workers != expected.as_slice() {
        return violation(Breach::MixedReleases, format!("its workers are of the releases {workers:?} instead of {expected:?}"));
    }
    let schedule = world.state.job(&schedule_key(app)).map(|schedule| &**schedule).filter(|schedule| !schedule.stop);
    let scheduled = schedule.map(release_of);
    if scheduled != expected.filter(|release| has_schedule(*release)) {
        return violation(Breach::MixedReleases, format!("its schedule is of release {scheduled:?}, and its worker of {expected:?}"));
    }
    if job.stop {
        return None;
    }
    if let Some(group) = job.groups.iter().find(|group| release_of_group(group) != release && !is_spared(world, record, job, &group.name)) {
        return violation(Breach::MixedReleases, format!("{} is not of release {release}, and was not spared", group.name));
    }
    if !says_that_it_runs(world, record, release) {
        return violation(Breach::UntrueOutcome, format!("release {release} works; {}", describe(record)));
    }
    let server = machines.iter().find_map(Machine::server)?;
    for owner in schedule.into_iter().chain([job]) {
        let path = variable_of(owner);
        let items = world.state.variable("default", &path).map(|variable| server.open_items(&world.state, variable).unwrap());
        if items != Some(items_of(release_of(owner))) {
            return violation(Breach::MixedReleases, format!("{path} has {items:?}, and its service is of release {}", release_of(owner)));
        }
    }
    let task = world.working(app).find(|task| task.secret != Some(secret_of(task.release)))?;
    Some(Violation::of_task(Breach::MixedReleases, task, format_args!("has the secret {:?}", task.secret)))
}

/// Whether the rollback names the service, or has restored a state in which an earlier one had spared it. Only data is a reason for that.
fn is_spared(world: &World, record: &ProjectRelease, job: &Job, service: &str) -> bool {
    let Some(rollback) = &record.rollback else { return false };
    let versions = world.state.job_versions(&job.key);
    let was_spared = versions.iter().any(|base| record.has_version(&record.base.jobs, base) && release_of(base) == release_of(job));
    let has_data = world.app(world.releases[release_of(job)].app).has(Feature::Volume) && *job.groups[0].name == *service;
    has_data && (rollback.spared.contains(service) || was_spared)
}

fn says_that_it_runs(world: &World, latest: &ProjectRelease, release: usize) -> bool {
    let Some(rollback) = &latest.rollback else { return latest.phase == ReleasePhase::Succeeded && release_in(latest) == Some(release) };
    let base = world.state.releases_of_project(&latest.project).find(|base| Some(base.number) == latest.base.release);
    rollback.failure.is_none() && base.is_some_and(|base| release_in(base) == Some(release))
}
