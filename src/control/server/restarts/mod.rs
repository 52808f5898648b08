//! Restarts instances, on a user's request and for changed templates. Both kinds follow the same rules, which are in [`admission`].

mod admission;
mod controller;
mod nodes;
mod requested;
mod schedule;
mod settings;
mod templates;
#[cfg(test)]
mod tests;
mod turns;

pub(crate) use self::controller::Restarter;
pub use self::nodes::{NodeRestarts, OrderError, RestartOrder};
pub(crate) use self::settings::CorrectedSettings;
pub(crate) use self::turns::RestartTurns;
use crate::{Server, ServerError};
use pannier_model::restart::{Cause, Phase, Restart, RestartOptions, RestartStatus, RestartedInstance, Slot, Wait};
use pannier_model::{Allocation, Job, Text};
use pannier_state::objects::Write;
use pannier_state::requests::restarts::{RestartAction, RestartJob};
use pannier_state::{Rejection, State};
use pannier_util::clock::Timestamp;

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("no such allocation of job {0:?} is running")]
    NothingRuns(Text),
    #[error("no such allocation of job {0:?} is running: the job has no group {1:?}")]
    UnknownGroup(Text, Text),
    #[error("no such allocation of job {0:?} is running: the job has no task {1:?}")]
    UnknownTask(Text, Text),
    #[error("no requested restart of job {0:?} is in progress; a restart for a changed template ends when you undo the change")]
    NothingToCancel(Text),
    #[error("another restart of job {0:?} is in progress: follow it with `pannier job restart -monitor {0}`, or end it with `-cancel`")]
    InProgress(Text),
    #[error("no restart of job {0:?} waits")]
    NothingWaits(Text),
    #[error("the restart {0}; `pannier job restart -force` does not wait for that")]
    CannotPass(Wait),
    #[error("the restart {0}; bring the node back, or purge it")]
    NodeAway(Wait),
    #[error("node {0} is outdated, and could take no replacement; run `pannier operator upgrade`, or restart without -reschedule")]
    OutdatedNode(Text),
    #[error("a stage or a window needs the right to promote")]
    MayNotPromote,
}

impl From<Refusal> for ServerError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::MayNotPromote => Self::Forbidden(refusal.to_string().into()),
            _ => Self::Invalid(vec![refusal.to_string()]),
        }
    }
}

impl Server {
    pub(crate) async fn restart_job(&self, RestartJob { key, action }: RestartJob) -> Result<Restart, ServerError> {
        loop {
            let job = self.existing_job(&key)?;
            let state = self.store().load();
            if let Some(index) = self.written_before() {
                let written = stored(&state, &job).find(|restart| restart.modify_index >= index);
                return written.cloned().ok_or(ServerError::NotFound("the restart has ended, and has been removed since".into()));
            }
            let restart = decide(&state, &job, &action, Timestamp::now())?;
            let known = stored(&state, &job).find(|other| other.cause == restart.cause).map_or(0, |other| other.modify_index);
            match self.propose(Write::put(restart.clone()).if_index(Some(known)).into()).await {
                Ok(reply) => return Ok(Restart { modify_index: reply.index, ..restart }),
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Whether a restart in progress needs this ended allocation, to know that a node is missing.
pub(crate) fn needs_allocation(state: &State, job: &Job, allocation: &Allocation) -> bool {
    admission::is_lost(allocation) && stored(state, job).any(Restart::is_running)
}

fn stored<'a>(state: &'a State, job: &'a Job) -> impl Iterator<Item = &'a Restart> {
    [Cause::Request, Cause::Template].into_iter().filter_map(|cause| Some(&**state.object::<Restart>(&(job.key.clone(), cause))?))
}

fn decide(state: &State, job: &Job, action: &RestartAction, now: Timestamp) -> Result<Restart, Refusal> {
    let mut running = stored(state, job).filter(|restart| restart.is_running());
    let restart = match action {
        RestartAction::Start(options) => {
            let new = requested::start(state, job, options, now)?;
            match running.find(|restart| restart.cause == Cause::Request) {
                Some(earlier) => combine(earlier, new)?,
                None => new,
            }
        }
        RestartAction::Cancel => {
            let restart =
                running.find(|restart| restart.cause == Cause::Request).ok_or_else(|| Refusal::NothingToCancel(job.key.id.clone()))?;
            Restart { status: RestartStatus::Cancelled, wait: None, ..restart.clone() }
        }
        RestartAction::Continue { may_promote } => {
            // A restart that waits for a node must not hide one that waits for the user.
            let cannot_pass =
                |restart: &&Restart| matches!(restart.wait, Some(Wait::Node { .. } | Wait::Hold { .. } | Wait::Vacancy { .. }));
            let waiting = running.filter(|restart| restart.wait.is_some());
            let restart = waiting.min_by_key(cannot_pass).ok_or_else(|| Refusal::NothingWaits(job.key.id.clone()))?;
            if !may_promote && restart.wait.as_ref().is_some_and(needs_promotion) {
                return Err(Refusal::MayNotPromote);
            }
            end_wait(state, job, restart.clone())?
        }
    };
    Ok(Restart { updated_at: now, ..restart })
}

/// A new restart replaces one that has halted, or whose open instances it covers. It joins one that differs only in its groups.
fn combine(earlier: &Restart, new: Restart) -> Result<Restart, Refusal> {
    let groups = &new.options.groups;
    let is_for_all_nodes = new.options.nodes.is_empty();
    let is_covered = |instance: &RestartedInstance| {
        if is_for_all_nodes {
            groups.is_empty() || groups.contains(&instance.slot.group)
        } else {
            new.instances.iter().any(|own| own.slot == instance.slot)
        }
    };
    // A restart of some nodes may repair the failure, and must not end the restart of the others.
    let earlier_nodes = &earlier.options.nodes;
    let has_all_nodes =
        is_for_all_nodes || (!earlier_nodes.is_empty() && earlier_nodes.iter().all(|node| new.options.nodes.contains(node)));
    let mut open = earlier.instances.iter().filter(|instance| matches!(instance.phase, Phase::Waiting | Phase::Ordered { .. }));
    if open.all(is_covered) || (has_all_nodes && matches!(earlier.wait, Some(Wait::Failure { .. }))) {
        return Ok(new);
    }
    let is_alike = new.options == RestartOptions { groups: groups.clone(), ..earlier.options.clone() };
    if !is_alike || earlier.instances.iter().any(is_covered) || earlier.approved_stage > 0 {
        return Err(Refusal::InProgress(new.job.id));
    }
    let mut joined = Restart { wait: None, ..earlier.clone() };
    if !joined.options.groups.is_empty() {
        joined.options.groups.extend(new.options.groups);
    }
    joined.instances.extend(new.instances);
    Ok(joined)
}

/// Whether ending the wait does what a promotion, or skipping the windows, does to a deployment.
fn needs_promotion(wait: &Wait) -> bool {
    matches!(wait, Wait::Approval { .. } | Wait::Observation { .. } | Wait::Pilot { .. } | Wait::Window { .. })
}

fn end_wait(state: &State, job: &Job, mut restart: Restart) -> Result<Restart, Refusal> {
    match restart.wait.take() {
        Some(Wait::Failure { alloc, .. }) => {
            let slot = state.allocation(alloc).map(|failed| Slot::of(job, failed));
            for instance in &mut restart.instances {
                if instance.phase != Phase::Waiting && (instance.alloc == alloc || Some(&instance.slot) == slot.as_ref()) {
                    instance.phase = Phase::Failed;
                }
            }
            restart.tolerated.extend(slot);
        }
        Some(Wait::Approval { position, .. } | Wait::Observation { position, .. } | Wait::Pilot { position, .. }) => {
            restart.approved_stage = position;
        }
        Some(Wait::Window { .. }) => restart.skips_windows = true,
        Some(Wait::Confirmation) | None => restart.batch_ended_at = None,
        Some(wait @ Wait::Node { .. }) => return Err(Refusal::NodeAway(wait)),
        Some(wait @ (Wait::Hold { .. } | Wait::Vacancy { .. })) => return Err(Refusal::CannotPass(wait)),
    }
    Ok(restart)
}
