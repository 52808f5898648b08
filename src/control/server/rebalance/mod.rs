//! Starts, cancels and carries out a run of `cluster rebalance`. The run is a stored object, so a new leader continues it.

mod step;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::controller::{Controller, OnError, RoundError, changed, until};
use crate::{Server, ServerError, View, evaluation_of};
use pannier_model::allocation::DesiredTransition;
use pannier_model::download::{Download, Purpose};
use pannier_model::rebalance::{Rebalance, Skip, Stage};
use pannier_model::{AllocId, EvalTrigger};
use pannier_scheduler::{plan_rebalance, plan_rebalance_keeping_single};
use pannier_state::objects::Write;
use pannier_state::requests::ChangeRebalance;
use pannier_state::{Command, State, Table};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

impl Server {
    /// Says why the moves of a run do not start, if none of them is under way. The texts are for users.
    pub fn rebalance_waits(&self, state: &State, run: &Rebalance) -> BTreeMap<AllocId, String> {
        if !run.is_running() || run.moves.iter().any(|row| matches!(row.stage, Stage::Moving(_))) {
            return BTreeMap::new();
        }
        let step = blocking::in_place(|| step::step(state, run, &self.gate.permits(), Timestamp::now()));
        if !step.leave.is_empty() {
            return BTreeMap::new();
        }
        step.waits.into_iter().map(|(instance, wait)| (instance, wait.to_string())).collect()
    }

    pub(super) async fn change_rebalance(&self, request: ChangeRebalance) -> Result<Rebalance, ServerError> {
        let invalid = |problem: &str| Err(ServerError::Invalid(vec![problem.to_owned()]));
        loop {
            let state = self.store().load();
            let latest = state.object::<Rebalance>(&());
            let running = latest.filter(|run| run.is_running()).map(|run| Rebalance::clone(run));
            let run = match (request, running) {
                (ChangeRebalance::Cancel, None) => return invalid("no rebalancing is in progress"),
                (ChangeRebalance::Cancel, Some(mut run)) => {
                    run.stop();
                    Rebalance { is_cancelled: true, ..run }
                }
                // A repeated request finds its own run.
                (ChangeRebalance::Start { packs, is_dry_run: false, .. }, Some(run)) if run.packs == packs && !run.is_cancelled => {
                    return Ok(run);
                }
                (ChangeRebalance::Start { .. }, Some(_)) => {
                    return invalid(
                        "a rebalancing is in progress: follow it with `pannier cluster rebalance -monitor`, or end it with `-cancel`",
                    );
                }
                (ChangeRebalance::Start { packs, keeps_single, is_dry_run }, None) => {
                    let planner = if keeps_single { plan_rebalance_keeping_single } else { plan_rebalance };
                    let plan = blocking::in_place(|| planner(&View(&state), packs));
                    let now = Timestamp::now();
                    let run = Rebalance { started_at: now, updated_at: now, ..plan };
                    if is_dry_run || run.moves.is_empty() {
                        return Ok(run);
                    }
                    if state.scheduler_config().pause_eval_broker {
                        return invalid("scheduling is paused: pannier operator scheduler set-config -pause-eval-broker=false");
                    }
                    run
                }
            };
            let known = latest.map_or(0, |run| run.modify_index);
            match self.propose(Write::put(run.clone()).if_index(Some(known)).into()).await {
                Ok(reply) => return Ok(Rebalance { modify_index: reply.index, ..run }),
                Err(ServerError::Rejected(pannier_state::Rejection::ObjectConflict { .. })) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

pub(super) struct Rebalancer {
    runs: watch::Receiver<u64>,
    /// Of the whole state.
    applied: watch::Receiver<u64>,
    is_running: bool,
    /// How long the last step took.
    took: Duration,
    next: Option<Timestamp>,
}

impl Controller for Rebalancer {
    const NAME: &'static str = "rebalancing";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        let store = server.store();
        Self {
            runs: store.watch_table(Table::Rebalances),
            applied: store.watch_applied(),
            is_running: false,
            took: Duration::ZERO,
            next: None,
        }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.runs.mark_unchanged();
        self.applied.mark_unchanged();
        let state = server.store().load();
        let run = state.object::<Rebalance>(&()).filter(|run| run.is_running());
        (self.is_running, self.next) = (run.is_some(), None);
        let Some(run) = run else { return Ok(()) };
        let passage = server.gate.enter().await;
        let state = server.store().load();
        let began = Instant::now();
        let now = Timestamp::now();
        let step = blocking::in_place(|| step::step(&state, run, &passage.permits, now));
        server.gate.permit(step.leave.iter().copied());
        drop(passage);
        (self.took, self.next) = (began.elapsed(), step.next);
        for (alloc, reason) in &step.waits {
            debug!(%alloc, %reason, "a move of the rebalancing waits");
        }
        let failed = |error: ServerError| RoundError::new("the rebalancing cannot continue yet", error);
        if step.run.moves != run.moves {
            // The scheduler reads the targets from the run, so it is written first.
            let write = Write::put(Rebalance { updated_at: now, ..step.run.clone() }).if_index(Some(run.modify_index));
            // A run that starts right after this one must not find the failures of its downloads.
            let skipped = step.run.moves.iter().filter(|row| row.stage == Stage::Skipped(Skip::DownloadFailed));
            let downloads = skipped.flat_map(|row| state.downloads_for(Purpose::Drain(row.alloc)));
            let deletions = downloads.filter(|row| row.failure().is_some()).map(|row| Write::<Download>::delete(row.key.clone()).into());
            let writes = deletions.chain([write.into()]).collect();
            server.propose(Command::WriteObjects { writes }).await.map_err(failed)?;
        }
        let orders = step.downloads.into_iter().filter(|order| state.object::<Download>(&order.key).is_none());
        let writes: Vec<_> = orders.map(|order| Write::put(order).into()).collect();
        if !writes.is_empty() {
            server.propose(Command::WriteObjects { writes }).await.map_err(failed)?;
        }
        if step.leave.is_empty() {
            return Ok(());
        }
        let migrate = DesiredTransition { migrate: true, ..DesiredTransition::default() };
        let mut evaluations: Vec<pannier_model::Evaluation> = Vec::new();
        for job in step.leave.iter().filter_map(|id| state.job(&state.allocation(*id)?.job.key)) {
            if evaluations.iter().all(|evaluation| evaluation.job != job.key) {
                evaluations.push(evaluation_of(job, EvalTrigger::AllocStop, now));
            }
        }
        let transitions = step.leave.iter().map(|id| (*id, migrate)).collect();
        server.propose(Command::SetDesiredTransitions { transitions, evaluations, at: now }).await.map(drop).map_err(failed)
    }

    async fn wait(&mut self, _: &Server) {
        if self.is_running {
            // In a large cluster a step takes long. The pause leaves half of the time to other work.
            sleep(self.took).await;
        }
        tokio::select! {
            () = changed(&mut self.runs) => {}
            () = changed(&mut self.applied), if self.is_running => {}
            () = sleep(crate::gate::RECHECK), if self.is_running => {}
            () = until(self.next) => {}
        }
    }
}
