//! Decides when to pull, and when this node is ready for a takeover.
//!
//! Only this loop commits copies, and it never abandons a commit. So the copy stays as it is once the node has called itself ready.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};

use super::Receiver;
use super::progress::{Assignment, Progress};
use super::transfer::{PullError, Transfers};
use pannier_model::standby::{LEASE, TakeoverKind};
use pannier_util::backoff::Backoff;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// The pause between urgent pulls, and before the first retry.
const SHORTEST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// After such a pull, a switch may stop the tasks. An unplanned takeover waits no longer for one.
const QUICK_PULL: Duration = Duration::from_secs(5);

/// The leader may have granted a lease just before a forced takeover. The tasks have stopped after this time.
const LEADERS_LEASE: Duration = LEASE.saturating_add(Duration::from_secs(2));

struct Schedule<'a> {
    receiver: &'a Receiver,
    transfers: Transfers<'a>,
    backoff: Backoff,
    /// The start of the first pull after the last successful one.
    waiting_since: Option<Instant>,
    takeover: Option<Timestamp>,
    takeover_seen_at: Instant,
}

pub(super) async fn run(receiver: &Receiver) -> Infallible {
    let mut schedule = Schedule {
        receiver,
        transfers: Transfers::new(receiver),
        backoff: Backoff::new(SHORTEST_PAUSE, LONGEST_RETRY),
        waiting_since: None,
        takeover: None,
        takeover_seen_at: Instant::now(),
    };
    loop {
        Box::pin(schedule.round()).await;
    }
}

impl Schedule<'_> {
    /// One pull, and the pause after it.
    async fn round(&mut self) {
        let receiver = self.receiver;
        let before = receiver.read(Progress::clone);
        let assignment = &before.assignment;
        let began = Instant::now();
        if self.takeover != assignment.takeover_id() {
            self.takeover = assignment.takeover_id();
            self.takeover_seen_at = began;
        }
        let deadline = *self.waiting_since.get_or_insert(began) + QUICK_PULL;
        let fetched = tokio::select! {
            biased;
            () = receiver.until(|progress| !progress.assignment.includes(assignment)) => return,
            takeover = overdue_takeover(receiver, deadline) => return stay_ready(receiver, takeover).await,
            fetched = Box::pin(self.transfers.fetch(assignment)) => fetched,
        };
        let pulled = match fetched {
            Ok(fetched) => Box::pin(self.transfers.commit(assignment, fetched)).await,
            Err(error) => Err(error),
        };
        record_outcome(receiver, assignment, pulled.as_ref().err()).await;
        if pulled.is_err() {
            let delay = if self.takeover.is_some() { SHORTEST_PAUSE } else { self.backoff.next_delay() };
            return pause(receiver, &before, delay).await;
        }
        self.waiting_since = None;
        self.backoff.reset();
        if let Some(takeover) = self.completed_takeover(&before, began) {
            return stay_ready(receiver, takeover).await;
        }
        let caught_up_for = if began.elapsed() <= QUICK_PULL { before.verified_switch() } else { None };
        receiver.progress.send_modify(|progress| progress.caught_up_for = caught_up_for);
        let after = receiver.read(Progress::clone);
        let is_due = after.is_urgent() || after.is_damaged() || after.assignment != *assignment;
        let period = if is_due { Duration::ZERO } else { assignment.copy_period };
        pause(receiver, &after, period.saturating_sub(began.elapsed())).await;
    }

    /// The takeover for which a successful pull was the last one. `before` is from its start.
    fn completed_takeover(&self, before: &Progress, began: Instant) -> Option<Timestamp> {
        let takeover = before.assignment.takeover?;
        match takeover.kind {
            TakeoverKind::Planned => Some(takeover.started_at),
            TakeoverKind::Forced if began < self.takeover_seen_at + LEADERS_LEASE => None,
            TakeoverKind::Automatic | TakeoverKind::Forced => before.due_takeover(),
        }
    }
}

/// Resolves when an unplanned takeover only waits for a pull, and the `deadline` of that pull has passed.
async fn overdue_takeover(receiver: &Receiver, deadline: Instant) -> Timestamp {
    sleep_until(deadline).await;
    loop {
        receiver.until(|progress| progress.due_takeover().is_some()).await;
        if let Some(takeover) = receiver.read(Progress::due_takeover) {
            return takeover;
        }
    }
}

/// Returns when the takeover has ended without a promotion.
async fn stay_ready(receiver: &Receiver, takeover: Timestamp) {
    receiver.progress.send_modify(|progress| progress.ready_for = Some(takeover));
    receiver.until(|progress| progress.assignment.takeover_id() != Some(takeover)).await;
    receiver.progress.send_modify(|progress| progress.ready_for = None);
}

async fn record_outcome(receiver: &Receiver, assignment: &Assignment, error: Option<&PullError>) {
    let store = receiver.context.store.clone();
    let ids = assignment.ids();
    let lacks_room = blocking::run(move || ids.into_iter().any(|id| !store.image(id).has_room())).await.unwrap_or(false);
    receiver.progress.send_modify(|progress| {
        progress.is_full = lacks_room || error.is_some_and(PullError::is_lack_of_room);
        progress.pull_failure = error.map(|error| error.to_string().into());
        if error.is_some() {
            progress.caught_up_for = None;
        }
    });
}

/// Ends early if there is a reason for a pull that `before` did not have.
async fn pause(receiver: &Receiver, before: &Progress, length: Duration) {
    let has_reason = |progress: &Progress| {
        progress.assignment != before.assignment
            || (progress.is_urgent() && !before.is_urgent())
            || (progress.is_damaged() && !before.is_damaged())
    };
    let _ = timeout(length.max(SHORTEST_PAUSE), receiver.until(has_reason)).await;
}
