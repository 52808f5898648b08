//! The leader's part of standby copies; [`pannier_model::standby`] has the protocol.
//!
//! `assignment` chooses the sets and their standbys, and `takeover` decides on failovers. Both are pure, and get what the nodes have
//! reported from `observed`. This file proposes what they return.

mod assignment;
mod observed;
mod takeover;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

pub(crate) use self::observed::Observed;
use self::takeover::Set;
use super::moves;
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::{Server, ServerError, downloads};
use pannier_model::standby::{CopyStatus, FailoverMode, StandbyReport};
use pannier_model::{NodeId, Volume, VolumeId};
use pannier_raft::Consistency;
use pannier_state::objects::Write;
use pannier_state::requests::FailOverVolume;
use pannier_state::{Command, Rejection, State, Table};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

const TICK: Duration = Duration::from_millis(500);
const TAKEOVER_TICK: Duration = Duration::from_millis(100);
const ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(1);

/// The search for a standby, and the check that it still has room, take runs of the scheduler.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

/// After a longer gap between two rounds, this server may have missed requests for leases.
const MAX_GAP: Duration = Duration::from_secs(5);

/// How often a request is decided again after another write came in between.
const ATTEMPTS: usize = 5;

fn refusal(reason: impl Into<String>) -> ServerError {
    ServerError::Invalid(vec![reason.into()])
}

impl Server {
    pub(super) async fn record_standby_report(&self, node: NodeId, report: StandbyReport) -> Result<(), ServerError> {
        match report {
            StandbyReport::Lease { volume, generation, unreachable } => self.grant_lease(node, volume, generation, unreachable).await,
            StandbyReport::Leaving(volume) => self.hand_over(node, volume).await,
            StandbyReport::Copy(status) => {
                if self.store().load().volume(status.set).is_some_and(|volume| volume.standby_on(node).is_some()) {
                    lock(&self.standbys).record_copy(node, status, Instant::now());
                }
                Ok(())
            }
        }
    }

    async fn grant_lease(&self, node: NodeId, id: VolumeId, generation: u32, unreachable: Vec<NodeId>) -> Result<(), ServerError> {
        self.raft().read_barrier(Consistency::Lease).await.map_err(|_| ServerError::NoLeader)?;
        // The state is read under the lock. So a round that sees a takeover also sees every grant from before it.
        let mut observed = lock(&self.standbys);
        let state = self.store().load();
        let is_granted = state.volume(id).is_some_and(|volume| observed.answer(volume, node, generation, unreachable, Instant::now()));
        if is_granted { Ok(()) } else { Err(refusal("the volume is on another node, or a standby is taking it over")) }
    }

    async fn hand_over(&self, node: NodeId, id: VolumeId) -> Result<(), ServerError> {
        let state = self.store().load();
        let volume = state.volume(id).filter(|volume| volume.node == node).ok_or_else(|| refusal("a standby has taken over"))?;
        let is_automatic = volume.standby.as_ref().is_some_and(|standby| standby.policy.failover == FailoverMode::Auto);
        match volume.takeover() {
            Some(_) => Ok(()),
            None if !is_automatic => Err(refusal("its failover is manual")),
            None if lock(&self.standbys).has_just_failed(id, Instant::now()) => Err(refusal("its takeover has failed")),
            None => {
                let request = FailOverVolume { volume: id, target: None, accepts_loss: false };
                self.begin_takeover(request, Requester::LeavingNode).await.map(drop)
            }
        }
    }

    /// Starts a takeover, and returns the index of its write.
    pub async fn fail_over_volume(&self, request: FailOverVolume) -> Result<u64, ServerError> {
        self.begin_takeover(request, Requester::User).await
    }

    async fn begin_takeover(&self, request: FailOverVolume, requester: Requester) -> Result<u64, ServerError> {
        let needs_room = requester == Requester::User && !request.accepts_loss;
        let mut attempt = 1;
        loop {
            let (state, now) = (self.store().load(), Timestamp::now());
            let volume = state.volume(request.volume).ok_or(ServerError::NotFound("volume not found".into()))?;
            let set = Set::of(&state, volume).ok_or_else(|| refusal("the volume has no standby: add the block `standby` to it"))?;
            let mut seen = lock(&self.standbys).of(&set, Instant::now());
            // The request shows that the node works. Right after a new standby or leader, it may not have asked for a lease yet.
            seen.is_asking |= requester == Requester::LeavingNode;
            let begun = blocking::in_place(|| takeover::requested(&state, &set, &seen, request, needs_room, now)).map_err(refusal)?;
            let Some(command) = begun else { return Ok(state.index()) };
            match self.propose(command).await {
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) if attempt < ATTEMPTS => attempt += 1,
                result => return Ok(result?.index),
            }
        }
    }

    /// What the standbys of a volume have reported lately. Only the leader knows it.
    pub fn standby_copies(&self, volume: &Volume) -> Vec<(NodeId, CopyStatus)> {
        let state = self.store().load();
        Set::of(&state, volume).map(|set| lock(&self.standbys).of(&set, Instant::now()).copies).unwrap_or_default()
    }

    /// The nodes without which the servers have no quorum. As a standby, such a node would stop the tasks whenever it is away.
    fn indispensable_names(&self) -> Vec<String> {
        let voters: Vec<String> = self.raft().members().into_iter().filter(|member| member.voter).map(|member| member.name).collect();
        if voters.len() < 3 { voters } else { Vec::new() }
    }
}

/// Who asks for a takeover.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Requester {
    User,
    /// The volume's node, whose machine shuts down.
    LeavingNode,
}

pub(crate) struct Standbys {
    jobs: watch::Receiver<u64>,
    volumes: watch::Receiver<u64>,
    copies: watch::Receiver<u64>,
    checked_at: Instant,
    assigned_at: Option<Instant>,
    /// For each set, when nodes were last searched, and why there are too few.
    searches: BTreeMap<VolumeId, (Instant, Option<String>)>,
    /// `None`: no volume has a standby.
    tick: Option<Duration>,
}

impl Controller for Standbys {
    const NAME: &'static str = "standbys";
    const ON_ERROR: OnError = OnError::RetryAfter(TICK);

    fn new(server: &Server) -> Self {
        let [jobs, volumes, copies] = [Table::Jobs, Table::Volumes, Table::NodeCopies].map(|table| server.store().watch_table(table));
        lock(&server.standbys).forget_silence();
        Self { jobs, volumes, copies, checked_at: Instant::now(), assigned_at: None, searches: BTreeMap::new(), tick: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        [&mut self.jobs, &mut self.volumes, &mut self.copies].into_iter().for_each(watch::Receiver::mark_unchanged);
        let (state, now) = (server.store().load(), Timestamp::now());
        if state.volumes().next().is_none() && state.listed_copies().next().is_none() {
            self.tick = None;
            return Ok(());
        }
        // Without a quorum no lease is granted, so no silence counts.
        if std::mem::replace(&mut self.checked_at, Instant::now()).elapsed() > MAX_GAP || server.raft().staleness() > MAX_GAP / 2 {
            lock(&server.standbys).forget_silence();
        }
        let sets = Set::all(&state);
        lock(&server.standbys).watch(&sets, Instant::now());
        let mut commands = Vec::new();
        for set in &sets {
            let seen = lock(&server.standbys).of(set, Instant::now());
            let Some((step, command)) = blocking::in_place(|| takeover::next_step(&state, set, &seen, now)) else { continue };
            warn!(volume = %set.volumes[0].name, ?step, "the takeover of a volume has a new step");
            if matches!(step, takeover::Step::Abandon(_)) {
                lock(&server.standbys).record_failure(set.standby.set, Instant::now());
            }
            commands.push(command);
        }
        let is_taking_over = !commands.is_empty() || sets.iter().any(|set| set.standby.takeover.is_some());
        if commands.is_empty() && self.assigned_at.is_none_or(|at| sets.is_empty() || at.elapsed() >= ASSIGNMENT_INTERVAL) {
            commands = blocking::in_place(|| self.assign(server, &state, &sets, now));
            self.assigned_at = Some(Instant::now());
        }
        self.tick = (!sets.is_empty() || !commands.is_empty()).then_some(if is_taking_over { TAKEOVER_TICK } else { TICK });
        let mut result = Ok(());
        for command in commands {
            result = result.and(server.propose(command).await.map(drop));
        }
        result.map_err(|error| RoundError::new("the standbys of a volume cannot be changed yet", error))
    }

    async fn wait(&mut self, _: &Server) {
        if let Some(tick) = self.tick {
            return tokio::time::sleep(tick).await;
        }
        tokio::select! {
            () = changed(&mut self.jobs) => {}
            () = changed(&mut self.volumes) => {}
            () = changed(&mut self.copies) => {}
        }
        tokio::time::sleep(ASSIGNMENT_INTERVAL).await;
    }
}

impl Standbys {
    fn assign(&mut self, server: &Server, state: &State, sets: &[Set<'_>], now: Timestamp) -> Vec<Command> {
        let (wanted, indispensable) = (assignment::wanted_sets(state), server.indispensable_names());
        self.searches.retain(|id, _| wanted.iter().any(|set| set.volumes[0].id == *id));
        let mut commands = assignment::removals(state, &wanted, now);
        for set in wanted.iter().filter(|set| set.volumes.iter().all(|volume| volume.takeover().is_none())) {
            let (id, mut standby) = (set.volumes[0].id, set.standby());
            let is_due = self.searches.get(&id).is_none_or(|(at, _)| at.elapsed() >= SEARCH_INTERVAL);
            if assignment::is_settled(state, &set.volumes) && (is_due || set.has_changed()) {
                let shortage = assignment::choose_nodes(state, &set.volumes, &mut standby, &indispensable, now);
                self.searches.insert(id, (Instant::now(), shortage));
            }
            let seen = lock(&server.standbys).of(&Set { volumes: set.volumes.clone(), standby: &standby }, Instant::now());
            assignment::note_unprotected(&mut standby, &seen, now);
            let shortage = self.searches.get(&id).and_then(|(_, shortage)| shortage.clone());
            standby.problem = assignment::problem(state, &set.volumes, &standby, &seen, shortage, now);
            let conversion = || assignment::conversion(state, &set.volumes, now).map(|row| moves::decision::write(state, &row));
            commands.extend(set.write(&standby, now).or_else(conversion));
        }
        commands.extend(assignment::discards(state));
        let orders = sets.iter().flat_map(|set| downloads::moves::for_standbys(state, &set.volumes));
        let writes: Vec<_> = orders.map(|order| Write::put(order).into()).collect();
        commands.extend((!writes.is_empty()).then_some(Command::WriteObjects { writes }));
        commands
    }
}

/// Ends the takeovers in a snapshot that is about to be restored.
pub(super) fn end_takeovers(state: &State) -> Vec<Command> {
    let sets = Set::all(state);
    sets.iter().filter_map(|set| Some(set.with_takeover(None, set.standby.takeover?.started_at))).collect()
}
