//! Writes a small job and its plan with one commit.
//!
//! The scheduler applies the registration to a copy of the state and decides on that. Both then go to the log as adjacent entries. The
//! plan names the index that it expects. With that index the copy was exact, because `apply` is deterministic. With any other index the
//! plan is rejected, and the job is decided like all others. The registration never depends on the plan.
//!
//! A busy log is left alone: the index cannot be foreseen, and its entries share flushes anyway.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use super::{PlanResult, small_jobs};
use crate::Server;
use pannier_raft::ProposeError;
use pannier_state::command::Request;
use pannier_state::{Command, Reply};
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

/// After this time a registration goes on without a plan.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// The way from requests to the scheduler.
#[derive(Default)]
pub struct EarlyPlans {
    /// The channel is closed while this server does not lead.
    scheduler: Mutex<Option<mpsc::Sender<PlanRequest>>>,
    /// Keeps later registrations from overtaking one that waits for its plan.
    turn: tokio::sync::Mutex<()>,
}

pub(super) struct PlanRequest {
    pub registration: Request,
    pub response: oneshot::Sender<EarlyPlan>,
}

pub(super) struct EarlyPlan {
    pub request: Request,
    /// The registration must follow this entry.
    pub log_index: u64,
    pub done: oneshot::Sender<PlanResult>,
}

impl EarlyPlans {
    pub(super) fn open(&self) -> mpsc::Receiver<PlanRequest> {
        let (sender, receiver) = mpsc::channel(1);
        *lock(&self.scheduler) = Some(sender);
        receiver
    }

    fn ask(&self, registration: Request) -> Option<oneshot::Receiver<EarlyPlan>> {
        let (response, plan) = oneshot::channel();
        lock(&self.scheduler).as_ref()?.try_send(PlanRequest { registration, response }).ok()?;
        Some(plan)
    }
}

impl Server {
    /// Proposes a registration, with its plan if possible. The future is boxed because it would enlarge that of every write.
    pub(crate) fn propose_with_plan(&self, registration: Request) -> BoxFuture<'_, Result<Reply, ProposeError>> {
        let commit = async move {
            match self.early_plan(&registration).await {
                Some(plan) => self.propose_both(registration, plan).await,
                None => self.raft().propose_request(registration).await,
            }
        };
        commit.boxed()
    }

    async fn early_plan(&self, registration: &Request) -> Option<EarlyPlan> {
        let _turn = self.early_plans.turn.lock().await;
        if !self.may_plan_early(&registration.command) {
            return None;
        }
        let response = self.early_plans.ask(registration.clone())?;
        let Ok(Ok(plan)) = tokio::time::timeout(MAX_WAIT, response).await else { return None };
        if self.has_entries_after(plan.log_index) {
            // The scheduler is gone if leadership has ended.
            let _ = plan.done.send(PlanResult::Unused);
            return None;
        }
        Some(plan)
    }

    fn may_plan_early(&self, command: &Command) -> bool {
        let state = self.store().load();
        let is_update = matches!(command, Command::RegisterJob { job, .. } if state.job(&job.key).is_some());
        let is_busy = self.has_entries_after(state.log_index()) || small_jobs::may_have_waiting_work(&state, Timestamp::now());
        !is_update && !is_busy
    }

    /// It may miss the newest entries.
    fn has_entries_after(&self, log_index: u64) -> bool {
        self.raft().status().last_log > log_index
    }

    async fn propose_both(&self, registration: Request, EarlyPlan { request, done, .. }: EarlyPlan) -> Result<Reply, ProposeError> {
        let begun = Instant::now();
        let (reply, planned) = self.raft().propose_pair(registration, request).await?;
        self.server_metrics.plans.record(begun.elapsed());
        let result = match planned {
            Ok(applied) => PlanResult::Answered(Ok(applied)),
            Err(ProposeError::Rejected(_)) => PlanResult::Unused,
            Err(_) => PlanResult::Unknown,
        };
        // The scheduler is gone if leadership has ended.
        let _ = done.send(result);
        Ok(reply)
    }
}
