//! Makes a release wait for a running step, and then for the releases that began to wait before it.
//!
//! A release that only starts containers or changes their number does not wait. The order is lost when the leader changes. A command waits
//! until Ctrl-C or `--wait-timeout`, an HTTP request within its `wait`, and the web interface for 5 minutes. A Git source and a followed
//! tag wait without a limit. `compose stop`, `down`, and the failure or cancellation of its own release stop a step.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Server, ServerError};
use pannier_model::JobKey;
use pannier_releases::Writes;
use pannier_state::State;
use pannier_util::sync::lock;

/// A release loses its place if it is not submitted again for this long, as after Ctrl-C.
const PLACE_KEPT_FOR: Duration = Duration::from_secs(10);

/// A release that has had its turn keeps its place for this long if others wait, so that its steps are placed before the next one asks.
const PLACEMENT_TIME: Duration = Duration::from_secs(3);

/// The waiting releases of each project, oldest first. Without it, an older commit could be deployed after a newer one.
///
/// Only the leader's memory has it, because the callers keep their requests. A new leader orders them as they come again.
#[derive(Default)]
pub(crate) struct ReleaseQueues(Mutex<BTreeMap<JobKey, Vec<Place>>>);

struct Place {
    ticket: u64,
    expires_at: Instant,
}

impl Server {
    /// Returns whether the writes need a turn. [`ReleaseQueues::leave`] has to follow their proposal.
    ///
    /// # Errors
    /// [`ServerError::Busy`] if it is not their turn.
    pub(super) fn require_turn(&self, state: &State, key: &JobKey, writes: &Writes) -> Result<bool, ServerError> {
        let deployed = self.project(state, key);
        if !writes.need_turn(&deployed) {
            return Ok(false);
        }
        let cause = match deployed.running_step() {
            Some(step) => step.to_string(),
            None if self.release_queues.is_first(key, writes.ticket) => return Ok(true),
            None => "another release has waited longer".to_owned(),
        };
        if let Some(ticket) = writes.ticket {
            self.release_queues.keep_place(key, ticket);
        }
        Err(ServerError::Busy(format!("the release has to wait, because {cause}")))
    }
}

impl ReleaseQueues {
    fn is_first(&self, key: &JobKey, ticket: Option<u64>) -> bool {
        let mut queues = lock(&self.0);
        remove_expired(&mut queues);
        queues.get(key).and_then(|queue| queue.first()).is_none_or(|first| Some(first.ticket) == ticket)
    }

    fn keep_place(&self, key: &JobKey, ticket: u64) {
        let mut queues = lock(&self.0);
        remove_expired(&mut queues);
        let queue = queues.entry(key.clone()).or_default();
        let expires_at = Instant::now() + PLACE_KEPT_FOR;
        match queue.iter_mut().find(|place| place.ticket == ticket) {
            Some(place) => place.expires_at = expires_at,
            None => queue.push(Place { ticket, expires_at }),
        }
    }

    pub(super) fn leave(&self, key: &JobKey, ticket: Option<u64>) {
        let mut queues = lock(&self.0);
        let Some(queue) = queues.get_mut(key) else { return };
        let kept_for = if queue.len() > 1 { PLACEMENT_TIME } else { Duration::ZERO };
        if let Some(place) = queue.iter_mut().find(|place| Some(place.ticket) == ticket) {
            place.expires_at = Instant::now() + kept_for;
        }
    }
}

fn remove_expired(queues: &mut BTreeMap<JobKey, Vec<Place>>) {
    let now = Instant::now();
    queues.retain(|_, queue| {
        queue.retain(|place| place.expires_at > now);
        !queue.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn releases_keep_their_order_while_they_are_submitted_again() {
        let queues = ReleaseQueues::default();
        let key = JobKey::new("default", "shop");
        let first = || [None, Some(1), Some(2), Some(3)].into_iter().find(|ticket| queues.is_first(&key, *ticket));
        for ticket in [1, 2, 3, 2, 1] {
            queues.keep_place(&key, ticket);
        }
        assert_eq!(first(), Some(Some(1)));
        assert!(queues.is_first(&JobKey::new("default", "blog"), None));
        queues.leave(&key, Some(1));
        assert!(!queues.is_first(&key, Some(2)));
        tokio::time::advance(PLACEMENT_TIME).await;
        assert_eq!(first(), Some(Some(2)));

        tokio::time::advance(PLACE_KEPT_FOR / 2).await;
        queues.keep_place(&key, 3);
        tokio::time::advance(PLACE_KEPT_FOR / 2).await;
        assert_eq!(first(), Some(Some(3)));
        queues.leave(&key, Some(3));
        assert_eq!(first(), Some(None));
    }
}
