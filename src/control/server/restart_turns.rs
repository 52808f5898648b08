//! The leader's side of turns to restart (see `rpc::restart_turn`). At most `update.max_parallel` instances of a group hold one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::Server;
use pannier_model::{AllocId, JobKey, NodeId, Text};
use pannier_rpc::LinkError;
use pannier_rpc::restart_turn::{TURN_TTL, TurnRequest, TurnStep};
use pannier_util::sync::lock;

/// How long a request waits for its turn. It is shorter than the time-out of forwarded requests.
const POLL: Duration = Duration::from_secs(4);

/// The turns of all groups.
#[derive(Default)]
pub struct RestartTurns {
    /// `None` while this server does not lead.
    term: Mutex<Option<Term>>,
    released: Notify,
}

struct Term {
    began: Instant,
    /// Jobs up to this index may hold turns that an earlier leader granted.
    first_index: u64,
    queues: BTreeMap<(JobKey, Text), Queue>,
}

/// The turns of one group, in the order of their first request.
#[derive(Default)]
struct Queue(Vec<Turn>);

struct Turn {
    id: u64,
    allocation: AllocId,
    is_held: bool,
    expires: Instant,
}

impl Queue {
    /// Returns whether the turn is held. `limit`: how many turns may be held.
    fn step(&mut self, request: TurnRequest, limit: usize, now: Instant) -> bool {
        let is_own = |turn: &Turn| turn.id == request.turn && turn.allocation == request.allocation;
        self.0.retain(|turn| turn.expires > now && !(is_own(turn) && request.step == TurnStep::Release));
        if request.step == TurnStep::Release {
            return false;
        }
        let place = self.0.iter().position(is_own).unwrap_or_else(|| {
            self.0.push(Turn { id: request.turn, allocation: request.allocation, is_held: false, expires: now });
            self.0.len() - 1
        });
        let before = self.0.iter().enumerate().filter(|(at, turn)| turn.is_held || *at < place).count();
        let turn = &mut self.0[place];
        turn.expires = now + TURN_TTL;
        turn.is_held |= request.step == TurnStep::Hold || before < limit;
        turn.is_held
    }
}

impl RestartTurns {
    /// This server leads from the state with this index on.
    pub fn step_up(&self, first_index: u64) {
        *self.term() = Some(Term { began: Instant::now(), first_index, queues: BTreeMap::new() });
    }

    pub fn step_down(&self) {
        *self.term() = None;
    }

    fn term(&self) -> MutexGuard<'_, Option<Term>> {
        lock(&self.term)
    }
}

impl Server {
    /// Returns whether the allocation holds the turn.
    pub(super) async fn restart_turn(&self, node: NodeId, request: TurnRequest) -> Result<bool, LinkError> {
        if request.step == TurnStep::Release {
            self.step_turn(node, request)?;
            self.restart_turns.released.notify_waiters();
            return Ok(false);
        }
        let deadline = Instant::now() + POLL;
        loop {
            let released = self.restart_turns.released.notified();
            if self.step_turn(node, request)? {
                return Ok(true);
            }
            if tokio::time::timeout_at(deadline, released).await.is_err() {
                return Ok(false);
            }
        }
    }

    fn step_turn(&self, node: NodeId, request: TurnRequest) -> Result<bool, LinkError> {
        let state = self.store().load();
        let mut term = self.restart_turns.term();
        let term = term.as_mut().ok_or(LinkError::NoLeader)?;
        let own = state.allocation(request.allocation).filter(|row| row.node_id == node);
        let own = own.ok_or_else(|| LinkError::Refused("the allocation does not run on this node".to_owned()))?;
        let job = state.specification(&own.job);
        let max_parallel = job.and_then(|job| job.group(&own.group)?.update.as_ref()).map_or(0, |update| update.max_parallel);
        let now = Instant::now();
        let may_have_unknown_turns = now < term.began + TURN_TTL && job.is_some_and(|job| job.create_index <= term.first_index);
        let limit = match max_parallel {
            0 => usize::MAX,
            _ if may_have_unknown_turns => 0,
            limit => limit as usize,
        };
        term.queues.retain(|_, queue| queue.0.iter().any(|turn| turn.expires > now));
        let queue = term.queues.entry((own.job.key.clone(), own.group.clone())).or_default();
        // A failed instance keeps its turn, but does not hold up another version of the job.
        queue.0.retain(|turn| state.allocation(turn.allocation).is_some_and(|row| row.job == own.job || !row.is_terminal()));
        Ok(queue.step(request, limit, now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use TurnStep::{Hold, Release, Wait};

    fn run(limit: usize, steps: &[(u64, u64, TurnStep, bool)]) {
        let (mut queue, begin) = (Queue::default(), Instant::now());
        for (second, turn, step, is_held) in steps.iter().copied() {
            let request = TurnRequest { allocation: AllocId(turn.into()), turn, step };
            assert_eq!(queue.step(request, limit, begin + Duration::from_secs(second)), is_held, "{request:?} at {second}");
        }
    }

    #[test]
    fn turns_are_granted_in_order_up_to_the_limit() {
        let waiting = [(0, 1, Wait, true), (0, 2, Wait, true), (0, 3, Wait, false), (0, 4, Wait, false), (1, 1, Wait, true)];
        let released = [(2, 2, Release, false), (2, 4, Wait, false), (2, 3, Wait, true), (3, 1, Release, false), (3, 4, Wait, true)];
        run(2, &[waiting, released].concat());
    }

    #[test]
    fn a_turn_expires_unless_it_is_renewed() {
        run(1, &[(0, 1, Wait, true), (10, 1, Hold, true), (20, 2, Wait, false), (24, 2, Wait, false), (25, 2, Wait, true)]);
    }

    #[test]
    fn an_instance_that_has_restarted_counts_even_without_a_grant() {
        run(1, &[(0, 1, Wait, true), (0, 2, Wait, false), (0, 3, Hold, true), (1, 1, Release, false), (1, 2, Wait, false)]);
    }
}
