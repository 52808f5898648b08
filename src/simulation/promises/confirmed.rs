//! "confirmed": a confirmed write has had its effect, exactly once.

use super::batches::{self, ConfirmedBatch};
use super::{Breach, Violation};
use crate::scenario::job_file::release_of;
use crate::scenario::{Feature, JobAct, Kind, job_key};
use crate::tasks::Task;
use crate::world::World;
use pannier_model::Job;
use pannier_model::actor::ActorKind;
use pannier_state::State;

/// What the owner of an application knows.
#[derive(Debug, Default)]
pub struct Requests {
    /// The last confirmed change of the job, with its index.
    pub confirmed: Option<(u64, Expectation)>,
    /// The change that has no response yet.
    pub asked: Option<Expectation>,
    pub secret: Option<String>,
    /// The confirmed dispatches.
    pub orders: Vec<String>,
    pub batches: Vec<ConfirmedBatch>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Expectation {
    Version { release: usize, count: u32 },
    Count(u32),
    Stopped,
}

impl Expectation {
    pub fn of(job: &Job) -> Self {
        if job.stop { Self::Stopped } else { Self::Version { release: release_of(job), count: job.groups[0].count } }
    }

    fn holds(self, state: &State, app: usize) -> bool {
        let versions = state.job_versions(&job_key(app));
        let Some(newest) = versions.first() else { return self == Self::Stopped };
        if self == Self::Stopped {
            return newest.stop;
        }
        if newest.project().is_none() {
            return versions.iter().find(|job| job.stop || !is_automatic(job)).is_some_and(|job| self.describes(job));
        }
        // A request for what a rollback has already restored makes no version.
        let is_of_owner = |job: &Job| job.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::Anonymous);
        let later = versions.iter().take_while(|job| !is_of_owner(job)).count();
        versions.iter().take(later + 1).any(|job| self.describes(job))
    }

    fn describes(self, job: &Job) -> bool {
        match self {
            Self::Count(count) => !job.stop && job.groups[0].count == count,
            Self::Version { .. } | Self::Stopped => Self::of(job) == self,
        }
    }
}

/// Whether an automatic revert has registered this version.
pub fn is_automatic(job: &Job) -> bool {
    job.submitter.as_ref().is_some_and(|submitter| submitter.kind == ActorKind::AutoRevert)
}

/// Checks the state of one server.
pub fn check_state(world: &World, state: &State) -> Result<(), Violation> {
    for (app, record) in world.apps.iter().enumerate() {
        batches::check_cancellations(world, state, app)?;
        batches::check_limits(world, state, app)?;
        // A source changes the job some time after its owner's push. `sources` judges that.
        if record.app.has(Feature::Source) {
            continue;
        }
        let Some((index, confirmed)) = record.requests.confirmed else { continue };
        let mut possible = record.requests.asked.into_iter().chain([confirmed]);
        if state.index() >= index && !possible.any(|expectation| expectation.holds(state, app)) {
            let found = state.job(&job_key(app)).map(|job| Expectation::of(job));
            let text = format!("at index {} it is {found:?}, but {confirmed:?} was confirmed at {index}", state.index());
            return Err(Violation::of_app(Breach::WrongJob, app, text));
        }
    }
    Ok(())
}

/// `floor` had been confirmed before the read began.
pub fn check_read(world: &mut World, index: u64, floor: u64) {
    if index < floor {
        world.report(Violation::new(Breach::StaleRead, format!("a read had the index {index}, after {floor} was confirmed")));
    }
}

pub fn check_run(world: &World, task: &Task) -> Option<Violation> {
    task.order.as_ref()?;
    // The result of an instance can be lost with its node.
    let may_be_repeated = world.episodes.iter().any(|episode| episode.act.is_fault() || episode.act.is_drain());
    // A retry of a batch is another job with the same order. `batches::check_records` judges those.
    let has_retries = world.app(task.app).has(Feature::Batches);
    let is_forbidden = |other: &Task| if other.job == task.job { other.has_succeeded() && !may_be_repeated } else { !has_retries };
    let is_twin = |other: &&Task| other.order == task.order && is_forbidden(other);
    let twin = world.instances(task.app).find(is_twin)?;
    Some(Violation::of_task(Breach::RunsTwice, task, format_args!("repeats the dispatch of {twin}")))
}

/// Before the end of `lost_after`, only a user's act gives work with rescheduling off a second allocation.
pub fn check_single_start(world: &World, task: &Task) -> Option<Violation> {
    let app = world.app(task.app);
    let starts_once = app.kind.is_batch() && app.kind != Kind::SysBatch && app.reschedule_delay().is_none() && app.has(Feature::LostAfter);
    let is_drained = world.episodes.iter().any(|episode| episode.act.is_drain());
    if !starts_once || is_drained || world.has_ordered(task.app, &[JobAct::Scale, JobAct::MoveVolume]) {
        return None;
    }
    let is_same_work = |other: &&Task| other.job == task.job && other.release == task.release && other.instance == task.instance;
    let first = world.instances(task.app).find(is_same_work)?;
    let is_early = first.allocation != task.allocation && world.now < first.started_at + app.settings.lost_after.duration();
    is_early.then(|| Violation::of_task(Breach::RunsTwice, task, format_args!("repeats {first}, although rescheduling is off")))
}
