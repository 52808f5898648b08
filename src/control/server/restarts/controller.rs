//! Carries out the steps of all restarts: stores their progress, grants turns, and sends orders to nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::admission::Situation;
use super::turns::WaitingInstance;
use super::{OrderError, RestartOrder, requested, templates};
use crate::controller::{Controller, OnError, RoundError, changed, until};
use crate::gate::RECHECK;
use crate::{Server, ServerError, evaluation_of};
use pannier_model::allocation::DesiredTransition;
use pannier_model::restart::{Cause, Restart, RestartOptions, RestartStatus};
use pannier_model::{AllocId, Allocation, EvalTrigger, Job, JobKey, JobType};
use pannier_rpc::restart_turn::TURN_TTL;
use pannier_state::objects::Write;
use pannier_state::{Command, State, Table};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// How long a requested restart stays in the state after its end.
const RETENTION: Duration = Duration::from_secs(3600);

/// An order is sent again if the node has reported no restart for this long.
const ORDER_TIMEOUT: Duration = Duration::from_secs(15);

pub struct Restarter {
    restarts: watch::Receiver<u64>,
    allocations: watch::Receiver<u64>,
    turns: watch::Receiver<()>,
    releases: watch::Receiver<()>,
    /// When this server became the leader, and the index of the state at that time.
    term: (Instant, u64),
    /// When each unanswered order was last sent.
    sent: BTreeMap<AllocId, Instant>,
    calls: JoinSet<()>,
    is_active: bool,
    /// How long the last decision took.
    took: Duration,
    next: Option<Timestamp>,
}

/// What one round has decided for one restart. The orders follow the write, so that a new leader knows of them.
struct Effects {
    write: Option<Write<Restart>>,
    orders: Vec<AllocId>,
    options: RestartOptions,
}

impl Effects {
    fn write(write: Option<Write<Restart>>) -> Self {
        Self { write, orders: Vec::new(), options: RestartOptions::default() }
    }
}

impl Controller for Restarter {
    const NAME: &'static str = "restarts";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        let state = server.store().load();
        let now = Instant::now();
        Self {
            restarts: server.store().watch_table(Table::Restarts),
            allocations: server.store().watch_table(Table::Allocations),
            turns: server.restart_turns.watch(),
            releases: server.gate.watch_releases(),
            term: (now, state.index()),
            // The former leader has probably sent these.
            sent: state.objects::<Restart>().flat_map(|restart| requested::ordered(restart)).map(|allocation| (allocation, now)).collect(),
            calls: JoinSet::new(),
            is_active: false,
            took: Duration::ZERO,
            next: None,
        }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.restarts.mark_unchanged();
        self.allocations.mark_unchanged();
        self.turns.mark_unchanged();
        self.releases.mark_unchanged();
        while self.calls.try_join_next().is_some() {}
        let passage = server.gate.enter().await;
        let state = server.store().load();
        let began = Instant::now();
        let effects = blocking::in_place(|| self.decide(server, &state, Timestamp::now()));
        self.took = began.elapsed();
        drop(passage);
        let unanswered: BTreeSet<AllocId> = effects.iter().flat_map(|effects| &effects.orders).copied().collect();
        self.sent.retain(|allocation, at| unanswered.contains(allocation) && at.elapsed() < ORDER_TIMEOUT);
        for effects in effects {
            self.execute(server, &state, effects).await.map_err(|error| RoundError::new("a restart cannot continue yet", error))?;
        }
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        // Scheduling waits while a decision is made, so the pause leaves most of the time to it.
        sleep(4 * self.took).await;
        tokio::select! {
            () = changed(&mut self.restarts) => {}
            () = changed(&mut self.turns) => {}
            () = changed(&mut self.allocations), if self.is_active => {}
            () = changed(&mut self.releases), if self.is_active => {}
            () = sleep(RECHECK), if self.is_active => {}
            () = until(self.next) => {}
        }
    }
}

impl Restarter {
    fn decide(&mut self, server: &Server, state: &State, now: Timestamp) -> Vec<Effects> {
        let mut waiting: BTreeMap<&JobKey, Vec<WaitingInstance>> = BTreeMap::new();
        for instance in server.restart_turns.waiting() {
            if let Some(allocation) = state.allocation(instance.allocation).filter(|allocation| !allocation.is_terminal()) {
                waiting.entry(&allocation.job.key).or_default().push(instance);
            }
        }
        self.is_active = !waiting.is_empty() || state.objects::<Restart>().any(|restart| restart.is_running());
        self.next = None;
        let mut effects = Vec::new();
        for restart in state.objects::<Restart>() {
            match (state.job(&restart.job), restart.cause) {
                (Some(job), Cause::Request) if restart.is_running() => effects.push(self.step_request(server, state, job, restart, now)),
                (Some(_), Cause::Request) if now.waited_since(restart.updated_at) < RETENTION => {
                    self.wake_at(Some(restart.updated_at + RETENTION));
                }
                (Some(_), Cause::Template) if restart.is_running() => _ = waiting.entry(&restart.job).or_default(),
                (Some(_), Cause::Template) => {}
                _ => {
                    let deletion = Write::delete((restart.job.clone(), restart.cause)).if_index(Some(restart.modify_index));
                    effects.push(Effects::write(Some(deletion)));
                }
            }
        }
        for (key, waiting) in waiting {
            let Some(job) = state.job(key).filter(|job| self.knows_turns_of(job, &waiting)) else { continue };
            let step = templates::step(Situation { state, job, permits: &server.gate.permits(), now }, &waiting);
            server.gate.permit(step.granted.iter().copied());
            server.restart_turns.grant(&step.granted);
            self.wake_at(step.next);
            effects.push(Effects::write(step.restart.and_then(|restart| update(state, restart, now))));
        }
        effects
    }

    fn step_request(&mut self, server: &Server, state: &State, job: &Job, restart: &Restart, now: Timestamp) -> Effects {
        if job.stop {
            return Effects::write(update(state, Restart { status: RestartStatus::Cancelled, wait: None, ..restart.clone() }, now));
        }
        let step = requested::step(Situation { state, job, permits: &server.gate.permits(), now }, restart);
        let batch: BTreeSet<AllocId> = requested::ordered(&step.restart).collect();
        for ended in requested::ordered(restart).filter(|allocation| !batch.contains(allocation)) {
            server.gate.release(ended);
        }
        server.gate.permit(batch);
        self.wake_at(step.next);
        Effects { write: update(state, step.restart, now), orders: step.orders, options: restart.options.clone() }
    }

    /// A new leader learns from repeated requests which instances hold a turn or wait for one. A single instance depends on no other.
    fn knows_turns_of(&self, job: &Job, waiting: &[WaitingInstance]) -> bool {
        let (began, first_index) = self.term;
        let is_single = job.job_type == JobType::Service && job.staging.is_none() && job.groups.iter().all(|group| group.count <= 1);
        began.elapsed() >= TURN_TTL || job.create_index > first_index || (is_single && !waiting.is_empty())
    }

    fn wake_at(&mut self, time: Option<Timestamp>) {
        self.next = self.next.into_iter().chain(time).min();
    }

    async fn execute(
        &mut self,
        server: &Arc<Server>,
        state: &State,
        Effects { write, orders, options }: Effects,
    ) -> Result<(), ServerError> {
        if let Some(write) = write {
            server.propose(write.into()).await?;
        }
        let ordered = orders.into_iter().filter_map(|id| state.allocation(id));
        let (replaced, in_place): (Vec<_>, Vec<_>) = ordered.partition(|allocation| options.reschedules || allocation.is_terminal());
        for allocation in in_place {
            self.send(server, allocation, &options);
        }
        let Some(job) = replaced.first().and_then(|allocation| state.job(&allocation.job.key)) else { return Ok(()) };
        let transition = |allocation: &Allocation| DesiredTransition {
            migrate: !allocation.is_terminal(),
            reschedule: false,
            force_reschedule: allocation.is_terminal(),
            no_shutdown_delay: options.no_shutdown_delay,
            is_requested: job.release.is_some(),
        };
        let transitions = replaced.iter().map(|allocation| (allocation.id, transition(allocation))).collect();
        let at = Timestamp::now();
        let evaluations = vec![evaluation_of(job, EvalTrigger::AllocStop, at)];
        server.propose(Command::SetDesiredTransitions { transitions, evaluations, at }).await.map(drop)
    }

    fn send(&mut self, server: &Server, allocation: &Allocation, options: &RestartOptions) {
        let Some(nodes) = server.node_restarts.get().and_then(Weak::upgrade) else { return };
        if self.sent.contains_key(&allocation.id) {
            return;
        }
        self.sent.insert(allocation.id, Instant::now());
        let tasks =
            if options.tasks.is_empty() { vec![None] } else { requested::named_tasks(options, allocation).cloned().map(Some).collect() };
        for task in tasks {
            let namespace = allocation.job.key.namespace.clone();
            let order = RestartOrder {
                node: allocation.node_id,
                allocation: allocation.id,
                namespace,
                task,
                all_tasks: options.all_tasks,
                kill_timeout: options.kill_timeout,
            };
            let nodes = Arc::clone(&nodes);
            self.calls.spawn(async move {
                if let Err(error) = timeout(ORDER_TIMEOUT, nodes.restart(&order)).await.unwrap_or(Err(OrderError::NoResponse)) {
                    warn!(alloc = %order.allocation, %error, "a node has not taken the order to restart; it will be sent again");
                }
            });
        }
    }
}

/// The write that stores a restart, unless nothing has changed.
fn update(state: &State, restart: Restart, now: Timestamp) -> Option<Write<Restart>> {
    let stored = state.object::<Restart>(&(restart.job.clone(), restart.cause));
    if stored.is_some_and(|stored| **stored == restart) {
        return None;
    }
    if let Some(wait) = &restart.wait {
        info!(job = %restart.job.id, "a restart {wait}");
    }
    Some(Write::put(Restart { updated_at: now, ..restart }).if_index(Some(stored.map_or(0, |stored| stored.modify_index))))
}
