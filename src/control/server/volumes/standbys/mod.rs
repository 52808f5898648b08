//! The leader's part of standby copies; [`pannier_model::standby`] has the protocol.
//!
//! | module | job |
//! |---|---|
//! | `observed` | keeps what the nodes have reported |
//! | `set`, `old_copy` | join that with the state, as the input of the decisions |
//! | `assignment`, `node_choice`, `conversion` | choose the sets, their standbys, and the volumes that are in images |
//! | `readiness`, `status` | judge the standbys, and say what is stored of that |
//! | `requests`, `switch`, `takeover`, `promotion` | decide on switches and failovers |
//!
//! The decisions are pure. This file proposes them for requests, and `controller` proposes the others.
//!
//! A machine also gets its time to boot if it goes down while its agent is stopped, and after the whole site was off. A full disk alone
//! does not prevent a failover. With manual failover, the tasks need one confirmation from the leader or the standbys after a boot.
//!
//! With fewer than three servers, a standby on a server does not take over by itself. A lease would suspend the tasks whenever that server
//! is away, and an only server cannot tell a dead node from its own broken cable. The leader moves the standby to another node if that
//! makes the failover automatic.

mod assignment;
mod controller;
mod conversion;
mod node_choice;
mod observed;
mod old_copy;
mod promotion;
mod readiness;
mod requests;
mod set;
mod status;
mod switch;
mod takeover;
#[cfg(test)]
mod tests;

use tokio::time::Instant;

pub(crate) use self::controller::Standbys;
use self::observed::LeaseRequest;
pub(crate) use self::observed::Observed;
use self::requests::{Decision, Refusal};
use self::set::{Misfits, Set, Situation};
use super::moves::{ATTEMPTS, is_conflict};
use crate::{Server, ServerError};
use pannier_model::standby::{CopyStatus, StandbyReport, Switch, SwitchCause, SwitchPhase};
use pannier_model::{NodeId, Volume, VolumeId};
use pannier_raft::Consistency;
use pannier_state::requests::{CancelSwitch, FailOverVolume};
use pannier_state::{Command, State};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::sync::lock;

fn refused(refusal: Refusal) -> ServerError {
    ServerError::Invalid(vec![refusal.to_string()])
}

fn check_sender(situation: &Situation<'_>, sender: NodeId) -> Result<(), Refusal> {
    if situation.set.primary() == sender { Ok(()) } else { Err(Refusal::NotPrimary) }
}

impl Server {
    pub(super) async fn record_standby_report(&self, node: NodeId, report: StandbyReport) -> Result<(), ServerError> {
        match report {
            StandbyReport::Lease { volume, generation, unreachable, followed_index } => {
                self.grant_lease(node, volume, LeaseRequest { generation, unreachable, followed_index }).await
            }
            StandbyReport::Leaving(volume) => self.hand_over(node, volume).await,
            StandbyReport::AgentStops(volume) => self.note_stopped_agent(node, volume).await,
            StandbyReport::Copy(status) => {
                if self.store().load().volume(status.set).is_some_and(|volume| volume.standby_on(node).is_some()) {
                    lock(&self.standbys).record_copy(node, status, Instant::now());
                }
                Ok(())
            }
        }
    }

    async fn grant_lease(&self, node: NodeId, id: VolumeId, request: LeaseRequest) -> Result<(), ServerError> {
        self.raft().read_barrier(Consistency::Lease).await.map_err(|_| ServerError::NoLeader)?;
        let boot = end_of_shutdown(&self.store().load(), node, id, Timestamp::now());
        if let Some(command) = boot {
            match Box::pin(self.propose(command)).await {
                Ok(_) => {}
                // The request for another volume of the set was first.
                Err(ServerError::Rejected(rejection)) if is_conflict(&rejection) => {}
                Err(error) => return Err(error),
            }
        }
        // The state is read under the lock. So a round that sees a takeover also sees every grant from before it.
        let mut observed = lock(&self.standbys);
        let state = self.store().load();
        let is_granted = state.volume(id).is_some_and(|volume| observed.answer(volume, node, request, Instant::now()));
        if is_granted { Ok(()) } else { Err(refused(Refusal::NotPrimary)) }
    }

    async fn note_stopped_agent(&self, node: NodeId, id: VolumeId) -> Result<(), ServerError> {
        let note = |situation: &Situation<'_>| check_sender(situation, node).map(|()| requests::note_shutdown(situation));
        self.change_set(id, &note).await.map(drop)
    }

    async fn hand_over(&self, node: NodeId, id: VolumeId) -> Result<(), ServerError> {
        let note = |situation: &Situation<'_>| -> Decision {
            check_sender(situation, node)?;
            lock(&self.standbys).record_leaving(situation.set.standby.set, Instant::now());
            Ok(requests::note_shutdown(situation))
        };
        self.change_set(id, &note).await?;
        let begin = |situation: &Situation<'_>| check_sender(situation, node).and_then(|()| requests::hand_over(situation));
        self.change_set(id, &begin).await.map(drop)
    }

    /// Starts a switch or a forced takeover, and returns the index of its write.
    pub async fn fail_over_volume(&self, request: FailOverVolume) -> Result<u64, ServerError> {
        let decide = |situation: &Situation<'_>| match request.accepts_loss {
            true => requests::force(situation, request.target),
            false => requests::switch(situation, request.target, SwitchCause::Request),
        };
        self.change_set(request.volume, &decide).await
    }

    /// Starts a switch that passes the gate before it stops the tasks, and that ends with the maintenance of their node.
    pub(crate) async fn switch_for_maintenance(&self, volume: VolumeId) -> Result<u64, ServerError> {
        let decide = |situation: &Situation<'_>| requests::switch(situation, None, SwitchCause::Maintenance);
        self.change_set(volume, &decide).await
    }

    /// Cancels a switch whose volumes are still on the old node, and returns the index of that write.
    pub async fn cancel_switch(&self, request: CancelSwitch) -> Result<u64, ServerError> {
        let decide = |situation: &Situation<'_>| -> Decision {
            let command = requests::cancel(situation)?;
            // A node that shuts down would ask for the next one at once.
            if situation.seen.is_leaving {
                lock(&self.standbys).record_failure(situation.set.standby.set, Instant::now());
            }
            Ok(command)
        };
        self.change_set(request.volume, &decide).await
    }

    /// Proposes a decision about the set of a volume. It is made again if another write comes in between.
    async fn change_set(&self, id: VolumeId, decide: &(dyn Fn(&Situation<'_>) -> Decision + Sync)) -> Result<u64, ServerError> {
        let indispensable = &self.indispensable_names();
        let mut attempt = 1;
        loop {
            let state = self.store().load();
            let volume = state.volume(id).ok_or(ServerError::NotFound("volume not found".into()))?;
            let decision = blocking::in_place(|| -> Decision {
                let now = Timestamp::now();
                let set = Set::of(&state, volume).ok_or(Refusal::NoBlock)?;
                let seen = lock(&self.standbys).of(&set, Instant::now()).with_old_copy(&state, &set, now);
                // A node that shuts down repeats its request many times during the takeover.
                let misfits = if seen.is_leaving && volume.is_held { Misfits::new() } else { readiness::misfits(&state, &set, now) };
                decide(&Situation { state: &state, set: &set, seen: &seen, misfits: &misfits, indispensable, now })
            });
            let Some(command) = decision.map_err(refused)? else { return Ok(state.index()) };
            match Box::pin(self.propose(command)).await {
                Err(ServerError::Rejected(rejection)) if is_conflict(&rejection) && attempt < ATTEMPTS => attempt += 1,
                result => return Ok(result?.index),
            }
        }
    }

    /// What the standbys of a volume have reported lately. Only the leader knows it.
    pub fn standby_copies(&self, volume: &Volume) -> Vec<(NodeId, CopyStatus)> {
        let state = self.store().load();
        let Some(set) = Set::of(&state, volume) else { return Vec::new() };
        let seen = lock(&self.standbys).of(&set, Instant::now());
        seen.standbys.into_iter().map(|(node, standby)| (node, standby.copy)).collect()
    }

    /// The nodes without which the servers have no quorum.
    fn indispensable_names(&self) -> Vec<String> {
        let voters: Vec<String> = self.raft().members().into_iter().filter(|member| member.voter).map(|member| member.name).collect();
        if voters.len() < 3 { voters } else { Vec::new() }
    }
}

/// The write that removes the record of a shutdown, when the node asks for a lease again.
fn end_of_shutdown(state: &State, node: NodeId, id: VolumeId, now: Timestamp) -> Option<Command> {
    let volume = state.volume(id).filter(|volume| volume.node == node)?;
    let shut_down_at = volume.standby.as_ref()?.shut_down_at?;
    // Such a request is from before the shutdown.
    if (shut_down_at..shut_down_at + promotion::REORDERING).contains(&now) {
        return None;
    }
    Some(Set::of(state, volume)?.write(now, |_, standby| standby.shut_down_at = None))
}

/// Ends the takeovers, switches and shutdowns in a snapshot that is about to be restored.
pub(super) fn end_takeovers(state: &State, reason: &str) -> Vec<Command> {
    let end = |set: &Set<'_>| {
        let switch = set.standby.active_switch();
        let takeover_at = set.standby.takeover.map(|takeover| takeover.started_at);
        let at = takeover_at.or(switch.map(|switch| switch.phase_since)).or(set.standby.shut_down_at)?;
        Some(set.write(at, |_, standby| {
            standby.takeover = None;
            standby.shut_down_at = None;
            if let Some(switch) = switch {
                standby.switch = Some(Switch { reason: Some(reason.into()), ..switch.in_phase(SwitchPhase::Failed, at) });
            }
        }))
    };
    Set::all(state).iter().filter_map(end).collect()
}
