//! Decides which positions of a batch a stream of results sends next.

use std::collections::VecDeque;
use std::sync::Arc;

use pannier_model::Text;
use pannier_model::run::BatchItem;
use pannier_state::State;
use pannier_state::runs::Position;

/// The most positions whose records are in memory at once.
const GROUP_SIZE: usize = 250;

/// Positions with their newest attempts.
pub(super) type Group = Vec<(u32, Position)>;

pub(super) enum Step {
    /// The group is not empty.
    Send(Group),
    /// Until the batch changes.
    Wait,
    End,
}

pub(super) struct Selector {
    namespace: Text,
    batch: Text,
    /// No position before this one is to be sent.
    first: u32,
    /// `None` if the positions are sent in order.
    follower: Option<Follower>,
    /// By position, the last attempt that the follower has sent.
    sent: Vec<u32>,
}

#[derive(Default)]
struct Follower {
    /// The state up to which `changed` is complete.
    seen: Option<Arc<State>>,
    /// The positions whose runs may have ended.
    changed: VecDeque<u32>,
}

impl Selector {
    pub fn new(namespace: Text, batch: Text, first: u32, follows: bool) -> Self {
        Self { namespace, batch, first, follower: follows.then(Follower::default), sent: Vec::new() }
    }

    /// Once `may_wait` is false, the remaining positions come in order, whatever their status.
    pub fn step(&mut self, state: &Arc<State>, may_wait: bool) -> Step {
        let Some(mut follower) = self.follower.take().filter(|_| may_wait) else { return self.in_order(state, may_wait) };
        let step = self.as_they_end(&mut follower, state);
        self.follower = Some(follower);
        step
    }

    fn in_order(&mut self, state: &State, may_wait: bool) -> Step {
        let mut group = Vec::new();
        let mut must_wait = false;
        for (number, position) in state.batch_positions(&self.namespace, &self.batch, self.first) {
            must_wait = may_wait && !position.status.has_ended();
            if must_wait || group.len() == GROUP_SIZE {
                break;
            }
            self.first = number + 1;
            if !self.was_sent(number, position) {
                group.push((number, position));
            }
        }
        step_of(group, must_wait)
    }

    fn as_they_end(&mut self, follower: &mut Follower, state: &Arc<State>) -> Step {
        let mut group = self.take_ended(follower, state);
        if group.is_empty() {
            match follower.seen.replace(Arc::clone(state)) {
                Some(earlier) => self.note_ended(follower, state.batch_positions_changed_since(&earlier, &self.namespace, &self.batch)),
                None => self.note_ended(follower, state.batch_positions(&self.namespace, &self.batch, self.first)),
            }
            group = self.take_ended(follower, state);
        }
        step_of(group, state.batch(&self.namespace, &self.batch).is_some_and(|batch| !batch.has_ended()))
    }

    fn note_ended(&self, follower: &mut Follower, positions: impl IntoIterator<Item = (u32, Position)>) {
        let ended = positions.into_iter().filter(|(number, position)| *number >= self.first && position.status.has_ended());
        follower.changed.extend(ended.map(|(number, _)| number));
    }

    /// Skips a position that was retried meanwhile. It changes again when the new attempt ends.
    fn take_ended(&mut self, follower: &mut Follower, state: &State) -> Group {
        let mut group = Vec::new();
        while group.len() < GROUP_SIZE
            && let Some(number) = follower.changed.pop_front()
        {
            let newest = state.batch_position(&self.namespace, &BatchItem { batch: self.batch.clone(), position: number, attempt: 0 });
            let Some(position) = newest.filter(|position| position.status.has_ended() && !self.was_sent(number, *position)) else {
                continue;
            };
            let index = number as usize;
            if self.sent.len() <= index {
                self.sent.resize(index + 1, 0);
            }
            self.sent[index] = position.attempt;
            group.push((number, position));
        }
        group
    }

    fn was_sent(&self, number: u32, position: Position) -> bool {
        self.sent.get(number as usize).is_some_and(|attempt| *attempt >= position.attempt)
    }
}

fn step_of(group: Group, has_more: bool) -> Step {
    if !group.is_empty() {
        Step::Send(group)
    } else if has_more {
        Step::Wait
    } else {
        Step::End
    }
}
