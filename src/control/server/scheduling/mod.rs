//! The scheduling loop. It decides all due evaluations by priority, and commits plans while it decides the next ones.
//!
//! [`plan_pipeline`] makes the decisions without I/O, [`pending`] knows what has to be decided, and [`entries`] splits plans into
//! log entries. This module only waits: for the feed, for commits, and for time. There is no queue that could lose work, because a
//! new leader finds all of it in the state.

mod burst;
mod early_plans;
mod entries;
mod job_log;
mod pending;
mod plan_pipeline;
mod small_jobs;
#[cfg(test)]
mod tests;
mod timers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use futures_util::{FutureExt as _, poll};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc, oneshot};
use tracing::{debug, warn};

pub(super) use self::early_plans::EarlyPlans;
use self::early_plans::{EarlyPlan, PlanRequest};
use self::plan_pipeline::{PlanPipeline, Proposal, Step};
pub(super) use self::small_jobs::adds_small_jobs;
use super::Server;
use super::controller::{Controller, MAX_SLEEP, OnError, RoundError};
use pannier_raft::ProposeError;
use pannier_state::command::Request;
use pannier_state::store::Publication;
use pannier_state::{Command, Reply, State};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::random::random_u128;

/// A ticket, and what became of its plan.
type Outcome = (u128, PlanResult);

enum PlanResult {
    Answered(Result<Reply, ProposeError>),
    /// An early plan was not proposed, or another entry came first.
    Unused,
    /// The request that took an early plan has failed or was cancelled.
    Unknown,
}

pub(super) struct Scheduler {
    feed: broadcast::Receiver<Publication>,
    /// The state of the last publication that was noted. Decisions must not use a newer state than the changes that were noted.
    state: Arc<State>,
    pipeline: PlanPipeline,
    /// A plan that could not be applied is decided again after a delay, never in a hot loop.
    backoff: Backoff,
    commits: FuturesUnordered<BoxFuture<'static, Outcome>>,
    plan_requests: mpsc::Receiver<PlanRequest>,
    /// Whether the last round proposed nothing.
    is_idle: bool,
}

impl Controller for Scheduler {
    const NAME: &'static str = "scheduler";
    // No round fails: commits end after their round, and `settle` handles their errors.
    const ON_ERROR: OnError = OnError::Wait;

    fn new(server: &Server) -> Self {
        let feed = server.store().subscribe();
        let state = server.store().load();
        let pipeline = PlanPipeline::of_new_leader(&state, Timestamp::now());
        let backoff = Backoff::new(Duration::from_millis(5), Duration::from_secs(1));
        Self { feed, state, pipeline, backoff, commits: FuturesUnordered::new(), plan_requests: server.early_plans.open(), is_idle: false }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        let mut passage = server.gate.enter().await;
        self.pipeline.set_permits(std::mem::take(&mut passage.permits));
        self.read_feed(server);
        // Placing thousands of instances takes milliseconds of computation. Other tasks of this worker can run meanwhile.
        let now = Timestamp::now();
        self.pipeline.refresh_reasons(now);
        let Step { decided, examined, proposals } = if self.pipeline.has_little_work(&self.state) {
            // Moving the other tasks to another thread would cost more than this step.
            self.pipeline.step(&self.state, random_u128(), now)
        } else {
            blocking::in_place(|| self.pipeline.step(&self.state, random_u128(), now))
        };
        server.gate.permit(self.pipeline.take_updated());
        drop(passage);
        if decided > 0 {
            server.server_metrics.decisions.record(Timestamp::now().since(now));
            debug!(evaluations = decided, examined, elapsed_us = Timestamp::now().since(now).as_micros(), "decided");
        }
        self.is_idle = proposals.is_empty();
        for proposal in proposals {
            self.propose(server, proposal).await;
        }
        Ok(())
    }

    /// Waits until something changes or falls due.
    async fn wait(&mut self, server: &Server) {
        if !self.is_idle {
            return;
        }
        let due_at = self.pipeline.next_wait(&self.state).into_iter().chain(self.pipeline.next_refresh()).min();
        let next = due_at.map(|at| at.since(Timestamp::now()).min(MAX_SLEEP));
        tokio::select! {
            Some(outcome) = self.commits.next(), if !self.commits.is_empty() => self.settle(server, outcome).await,
            Some(request) = self.plan_requests.recv() => self.plan_early(server, request),
            received = self.feed.recv() => match received {
                Ok(publication) => self.note(&publication),
                Err(RecvError::Lagged(_)) => self.start_over(server),
                Err(RecvError::Closed) => std::future::pending().await,
            },
            () = tokio::time::sleep(next.unwrap_or(Duration::from_secs(3600))) => {}
        }
    }
}

impl Scheduler {
    /// Reads everything that is in the feed.
    fn read_feed(&mut self, server: &Server) {
        loop {
            match self.feed.try_recv() {
                Ok(publication) => self.note(&publication),
                Err(TryRecvError::Lagged(_)) => self.start_over(server),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    fn note(&mut self, publication: &Publication) {
        job_log::write(publication);
        self.pipeline.note(publication);
        if publication.state.index() > self.state.index() || publication.replaced {
            self.state = Arc::clone(&publication.state);
        }
    }

    fn start_over(&mut self, server: &Server) {
        self.state = server.store().load();
        self.pipeline.start_over(&self.state);
    }

    /// The first poll hands over the entry, so the log keeps the order of the proposals.
    async fn propose(&mut self, server: &Arc<Server>, Proposal { ticket, plan }: Proposal) {
        let request = Request { id: ticket, command: Command::ApplyPlan { plan: Box::new(plan) } };
        let (begun, proposer) = (Instant::now(), Arc::clone(server));
        let commit = async move {
            let outcome = proposer.raft().propose_request(request).await;
            proposer.server_metrics.plans.record(begun.elapsed());
            (ticket, PlanResult::Answered(outcome))
        };
        self.commits.push(commit.boxed());
        server.server_metrics.plans_under_way.set(self.commits.len() as f64);
        if let std::task::Poll::Ready(Some(outcome)) = poll!(self.commits.next()) {
            self.settle(server, outcome).await;
        }
    }

    /// Answers with a plan, or drops the request. An early plan stops nothing, so it does not pass the gate.
    fn plan_early(&mut self, server: &Server, PlanRequest { registration, response }: PlanRequest) {
        if response.is_closed() {
            return;
        }
        self.read_feed(server);
        let now = Timestamp::now();
        let Some(request) = self.pipeline.decide_early(&self.state, &registration, random_u128(), now) else { return };
        let elapsed = Timestamp::now().since(now);
        server.server_metrics.decisions.record(elapsed);
        debug!(elapsed_us = elapsed.as_micros(), "decided");
        let ticket = request.id;
        let (done, result) = oneshot::channel();
        self.commits.push(async move { (ticket, result.await.unwrap_or(PlanResult::Unknown)) }.boxed());
        server.server_metrics.plans_under_way.set(self.commits.len() as f64);
        // If the receiver is gone, `done` is dropped, which settles the plan.
        let _ = response.send(EarlyPlan { request, log_index: self.state.log_index(), done });
    }

    async fn settle(&mut self, server: &Server, (ticket, result): Outcome) {
        server.server_metrics.plans_under_way.set(self.commits.len() as f64);
        // The state was published before the response arrived.
        self.read_feed(server);
        let outcome = match result {
            PlanResult::Answered(outcome) => outcome,
            PlanResult::Unused => return self.pipeline.failed(&self.state, ticket),
            PlanResult::Unknown => return self.decide_again(server, ticket).await,
        };
        match outcome {
            Ok(reply) if reply.dropped_placements > 0 => {
                warn!(dropped = reply.dropped_placements, "part of a plan was out of date when it was applied; scheduling again");
                self.pipeline.applied(&self.state, ticket, reply.index, reply.dropped_placements);
                tokio::time::sleep(self.backoff.next_delay()).await;
            }
            Ok(reply) => {
                self.pipeline.applied(&self.state, ticket, reply.index, 0);
                self.backoff.reset();
            }
            Err(error @ (ProposeError::TooLarge { .. } | ProposeError::Unwritable(_))) => {
                warn!(%error, "a plan cannot be committed; its evaluations fail");
                let evaluations = self.pipeline.fail_evaluations(&self.state, ticket, &error.to_string(), Timestamp::now());
                if let Err(error) = server.propose(Command::UpsertEvaluations { evaluations }).await {
                    warn!(%error, "this failure could not be recorded either");
                }
            }
            Err(error) => {
                warn!(%error, "a plan could not be committed; its evaluations are processed again");
                self.decide_again(server, ticket).await;
            }
        }
    }

    /// Makes the evaluations due that a plan with an unknown outcome has left open.
    async fn decide_again(&mut self, server: &Server, ticket: u128) {
        self.wait_for_certainty(server).await;
        self.read_feed(server);
        self.pipeline.failed(&self.state, ticket);
    }

    /// An entry with an unknown outcome is applied before a later entry or never. So the outcome is
    /// certain once a later entry is committed.
    async fn wait_for_certainty(&mut self, server: &Server) {
        loop {
            tokio::time::sleep(self.backoff.next_delay()).await;
            match server.propose(Command::Noop).await {
                Ok(_) => return,
                Err(error) => debug!(%error, "the outcome of a plan is still unknown"),
            }
        }
    }
}
