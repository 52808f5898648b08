//! Keeps the copy of each set for which this node is a standby, and tells the leader what it has.
//!
//! | module | job |
//! |---|---|
//! | `progress` | what the loops of one set share, and what follows from it |
//! | `schedule` | decides when to pull, and when this node is ready for a takeover |
//! | `transfer` | receives and commits one copy |
//! | `verifier` | reads the copy from the disk to find damage |

mod progress;
mod schedule;
mod transfer;
mod verifier;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use self::progress::{Assignment, Leases, Progress};
use super::{StandbyError, link, report, set_of};
use crate::volumes::{Context, WorkReceiver};
use pannier_model::standby::{LEASE_WITH_MARGIN, StandbyReport};
use pannier_model::{Volume, VolumeId};
use pannier_runtime::lease;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::task::OwnedTask;
use pannier_volumes::ReceivedCopy;

const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// How often the keeper is asked for its grants, and how long it may take to answer.
const GRANTS_INTERVAL: Duration = Duration::from_secs(1);
const GRANTS_TIMEOUT: Duration = Duration::from_secs(5);

struct Receiver {
    context: Arc<Context>,
    set: VolumeId,
    number: u32,
    progress: watch::Sender<Progress>,
    /// Keeps an earlier reading of the copies from overwriting a later one.
    loading: Mutex<()>,
}

pub async fn run(context: Arc<Context>, mut work: WorkReceiver) {
    let mut tasks: BTreeMap<(VolumeId, u32), OwnedTask> = BTreeMap::new();
    loop {
        let key = |volume: &Arc<Volume>| Some((set_of(volume)?, volume.standby_on(context.node())?.number));
        let keys: Vec<_> = work.borrow_and_update().iter().flat_map(|work| &work.standbys).filter_map(key).collect();
        tasks.retain(|key, task| keys.contains(key) && !task.is_finished());
        for (set, number) in keys {
            tasks.entry((set, number)).or_insert_with(|| OwnedTask::spawn(follow(Arc::clone(&context), set, number)));
        }
        if work.changed().await.is_err() {
            return;
        }
    }
}

async fn follow(context: Arc<Context>, set: VolumeId, number: u32) {
    let assignment = Assignment::of(&context.shared.volumes.known.borrow().standbys, set, context.node());
    let Some(assignment) = assignment else { return };
    let progress = watch::Sender::new(Progress::new(set, number, assignment, lease::now()));
    let receiver = Receiver { context, set, number, progress, loading: Mutex::new(()) };
    receiver.load_copies().await.or_log();
    Box::pin(receiver.load_grants()).await;
    tokio::join!(
        Box::pin(receiver.follow_assignment()),
        Box::pin(receiver.follow_grants()),
        Box::pin(receiver.report_status()),
        Box::pin(schedule::run(&receiver)),
        Box::pin(verifier::run(&receiver)),
    );
}

impl Receiver {
    fn read<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.progress.borrow())
    }

    fn assignment(&self) -> Assignment {
        self.progress.borrow().assignment.clone()
    }

    async fn until(&self, condition: impl FnMut(&Progress) -> bool) {
        // It cannot fail while `self` has the sender.
        let _ = self.progress.subscribe().wait_for(condition).await;
    }

    /// Reads what the disk has of the set. The result includes copies with another number, which only serve as bases.
    async fn load_copies(&self) -> Result<Vec<ReceivedCopy>, StandbyError> {
        let _loading = self.loading.lock().await;
        let store = self.context.store.clone();
        let ids = self.assignment().ids();
        let reading = blocking::run(move || ids.into_iter().filter_map(|id| store.received_of(id)).collect::<Vec<_>>());
        let copies = reading.await.map_err(StandbyError::failed)?;
        let own = copies.iter().filter(|copy| copy.number == self.number).cloned().collect();
        self.progress.send_modify(|progress| progress.copies = own);
        Ok(copies)
    }

    async fn follow_assignment(&self) {
        let mut known = self.context.shared.volumes.known.subscribe();
        loop {
            let newest = Assignment::of(&known.borrow_and_update().standbys, self.set, self.context.node());
            if let Some(assignment) = newest {
                self.progress.send_modify(|progress| progress.assignment = assignment);
            }
            if known.changed().await.is_err() {
                return;
            }
        }
    }

    async fn follow_grants(&self) -> Infallible {
        loop {
            let takeover = self.assignment().takeover;
            self.load_grants().await;
            let _ = timeout(GRANTS_INTERVAL, self.until(|progress| progress.assignment.takeover != takeover)).await;
        }
    }

    async fn load_grants(&self) {
        // The takeover is read first, so the keeper knows it when it answers, and grants nothing afterwards.
        let assignment = self.assignment();
        let ids = assignment.ids();
        let answer = timeout(GRANTS_TIMEOUT, Box::pin(link::grants(&self.context.shared, &ids))).await;
        let grants = answer.unwrap_or(Err(StandbyError::NotYet("the standby's keeper process does not answer")));
        let now = lease::now();
        let leases = grants.inspect_err(|error| tracing::debug!(%error, "cannot read the granted leases")).ok().map(|grants| Leases {
            granted_at: now.saturating_sub(grants.since_grant),
            requested_at: grants.since_request.map(|since| now.saturating_sub(since)),
            is_leaving: grants.is_leaving,
            ended_for: if grants.since_grant >= LEASE_WITH_MARGIN { assignment.unplanned_takeover() } else { None },
        });
        self.progress.send_modify(|progress| progress.leases = leases);
    }

    async fn report_status(&self) -> Infallible {
        loop {
            let reported = self.read(Progress::clone);
            let status = reported.status(lease::now(), Timestamp::now());
            report(&self.context.shared, StandbyReport::Copy(status)).await.or_log();
            let _ = timeout(REPORT_INTERVAL, self.until(|progress| progress.has_news_since(&reported))).await;
        }
    }
}
