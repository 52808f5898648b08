//! Pulls the snapshots of each set for which this node is a standby, and tells the leader what it has.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::super::{Context, Known, WorkReceiver, on_disk};
use super::copies::{record, retire_superseded};
use super::primary::is_snapshot_name;
use super::{StandbyError, peers, report, set_of};
use pannier_model::standby::{CopyStatus, SnapshotRequest, StandbyReport, Takeover, TakeoverKind};
use pannier_model::{NodeId, Volume, VolumeId};
use pannier_runtime::lease;
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::task::OwnedTask;
use pannier_volumes::ReceivedCopy;

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const FIRST_RETRY: Duration = Duration::from_millis(200);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

/// The primary first writes all that it has in memory.
const OFFER_TIMEOUT: Duration = Duration::from_secs(60);

/// What `btrfs receive` says if a stream does not fit the snapshot that this node has. The next one then has everything.
const MISFITS: [&str; 3] = ["parent subvolume", "clone", "No such file"];

/// What a pull depends on. A change ends the pause before the next one.
#[derive(Clone, PartialEq)]
struct Assignment {
    primary: NodeId,
    /// With their generations.
    volumes: Vec<(VolumeId, u32)>,
    interval: Duration,
    /// Only one that names this node.
    takeover: Option<Takeover>,
}

struct Receiver {
    context: Arc<Context>,
    set: VolumeId,
    number: u32,
    /// The status, and when the age in it was right.
    status: watch::Sender<(CopyStatus, Duration)>,
    needs_everything: bool,
}

pub async fn run(context: Arc<Context>, mut work: WorkReceiver) {
    let mut tasks: BTreeMap<(VolumeId, u32), OwnedTask> = BTreeMap::new();
    loop {
        let key = |volume: &Arc<Volume>| Some((set_of(volume)?, volume.standby_on(context.node())?.number));
        let keys: Vec<_> = work.borrow_and_update().iter().flat_map(|work| &work.standbys).filter_map(key).collect();
        tasks.retain(|key, _| keys.contains(key));
        for (set, number) in keys {
            tasks.entry((set, number)).or_insert_with(|| OwnedTask::spawn(follow(Arc::clone(&context), set, number)));
        }
        if work.changed().await.is_err() {
            return;
        }
    }
}

async fn follow(context: Arc<Context>, set: VolumeId, number: u32) {
    let store = context.store.clone();
    let mut copies = on_disk(move || Ok(store.received())).await.unwrap_or_default();
    let assigned = assignment(&context.shared.volumes.known.borrow(), set, context.node()).map(|found| found.volumes).unwrap_or_default();
    copies.retain(|copy| copy.number == number && assigned.iter().any(|(id, _)| *id == copy.volume));
    // A time in the future says nothing about the age.
    let age = |copy: &ReceivedCopy| Timestamp::now().since(copy.taken_at).max(copy.taken_at.since(Timestamp::now()));
    let (volumes, age) = (generations(&copies), copies.iter().map(age).max().unwrap_or_default());
    let (status, reported) =
        watch::channel((CopyStatus { set, number, volumes, age, quiet_for: age, ready_for: None, failure: None }, lease::now()));
    let mut receiver = Receiver { context: Arc::clone(&context), set, number, status, needs_everything: false };
    tokio::join!(Box::pin(receiver.run()), report_status(&context, reported));
}

fn generations(copies: &[ReceivedCopy]) -> Vec<(VolumeId, u32)> {
    copies.iter().map(|copy| (copy.volume, copy.generation)).collect()
}

fn assignment(known: &Known, set: VolumeId, own: NodeId) -> Option<Assignment> {
    let volumes = || known.standbys.iter().filter(|volume| set_of(volume) == Some(set));
    let first = volumes().next()?;
    Some(Assignment {
        primary: first.node,
        volumes: volumes().map(|volume| (volume.id, volume.generation())).collect(),
        interval: first.standby.as_ref()?.policy.interval,
        takeover: first.takeover().filter(|takeover| takeover.node == own),
    })
}

async fn report_status(context: &Context, mut status: watch::Receiver<(CopyStatus, Duration)>) -> Infallible {
    loop {
        let (mut current, at) = status.borrow_and_update().clone();
        current.age += lease::now().saturating_sub(at);
        current.quiet_for = context.shared.volumes.peers.since_grant(current.set).map_or(current.age, |quiet| quiet.min(current.age));
        report(&context.shared, StandbyReport::Copy(current)).await.or_log();
        let _ = timeout(REPORT_INTERVAL, status.changed()).await;
    }
}

impl Receiver {
    async fn run(&mut self) -> Infallible {
        let (context, set) = (Arc::clone(&self.context), self.set);
        let (mut changes, own) = (context.shared.volumes.known.subscribe(), context.node());
        loop {
            let current = assignment(&changes.borrow_and_update(), set, own);
            let changed = async { drop(changes.wait_for(|known| assignment(known, set, own) != current).await) };
            let work = async {
                if let Some(current) = &current {
                    self.work(current).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = changed => {}
                () = work => {}
            }
        }
    }

    /// Returns when this node is ready for a takeover.
    async fn work(&mut self, assignment: &Assignment) {
        let takeover = assignment.takeover.map(|takeover| takeover.started_at);
        let mut backoff = Backoff::new(FIRST_RETRY, if takeover.is_some() { FIRST_RETRY } else { LONGEST_RETRY });
        if assignment.takeover.is_some_and(|takeover| takeover.kind != TakeoverKind::Planned) {
            let peers = &self.context.shared.volumes.peers;
            sleep(assignment.volumes.iter().map(|(id, _)| peers.remaining(*id)).max().unwrap_or_default()).await;
        } else {
            loop {
                let began = Instant::now();
                match Box::pin(self.pull(assignment, takeover)).await {
                    Ok(()) if takeover.is_some() => break,
                    Ok(()) => {
                        backoff.reset();
                        sleep(assignment.interval.saturating_sub(began.elapsed())).await;
                    }
                    Err(error) => {
                        let failure = Some(error.to_string().into());
                        self.status.send_if_modified(|(status, _)| std::mem::replace(&mut status.failure, failure.clone()) != failure);
                        sleep(backoff.next_delay()).await;
                    }
                }
            }
        }
        self.status.send_modify(|(status, _)| status.ready_for = takeover);
    }

    async fn pull(&mut self, Assignment { primary, volumes, .. }: &Assignment, takeover: Option<Timestamp>) -> Result<(), StandbyError> {
        let (context, number) = (Arc::clone(&self.context), self.number);
        let others = context.shared.other_nodes.get().ok_or(StandbyError::NotYet("the agent is still starting"))?;
        let store = context.store.clone();
        let mut received = on_disk(move || Ok(store.received())).await.map_err(StandbyError::failed)?;
        received.retain(|copy| volumes.contains(&(copy.volume, copy.generation)) && !self.needs_everything);
        let bases = received.into_iter().map(|copy| (copy.volume, copy.snapshot)).collect();
        let (began, taken_at, contact) = (lease::now(), Timestamp::now(), peers::own_contact(&context.shared, *primary)?);
        let request = SnapshotRequest { standby: context.node(), number, bases, takeover, contact };
        let offer = timeout(OFFER_TIMEOUT, others.snapshots_of(*primary, self.set, request)).await;
        let offer = offer.map_err(|_| StandbyError::failed("the volume's node does not answer"))?.map_err(StandbyError::Failed)?;
        context.shared.volumes.peers.remember(*primary, &offer.contact);
        let offered: Vec<_> = offer.snapshots.iter().map(|snapshot| (snapshot.volume, snapshot.generation)).collect();
        // The primary may have given itself a lease just before it first heard of this standby.
        if offered != *volumes || !volumes.iter().all(|(id, _)| peers::grant(&context.shared, *primary, *id, number)) {
            return Err(StandbyError::NotYet("the two nodes do not have the same state yet"));
        }
        let work = context.shared.volumes.work.borrow().clone().unwrap_or_default();
        let retiring = {
            let context = Arc::clone(&context);
            let work = Arc::clone(&work);
            on_disk(move || retire_superseded(&context, &work, &offered, number))
        };
        retiring.await.map_err(StandbyError::failed)?;
        let mut copies = Vec::new();
        for snapshot in offer.snapshots {
            let (store, volume) = (context.store.clone(), snapshot.volume);
            is_snapshot_name(&snapshot.name).then_some(()).ok_or_else(|| StandbyError::failed("the name of a snapshot is not valid"))?;
            if snapshot.base.as_ref() != Some(&snapshot.name) {
                let directory = on_disk(move || store.prepare_to_receive(volume)).await.map_err(StandbyError::failed)?;
                let stream = timeout(OFFER_TIMEOUT, others.snapshot_data(*primary, context.node(), &snapshot)).await;
                let stream =
                    stream.map_err(|_| StandbyError::failed("the volume's node does not answer"))?.map_err(StandbyError::failed)?;
                let is_misfit = |error: String| MISFITS.iter().any(|text| error.contains(text)) && !error.contains("No space");
                let received = context.shared.config.host.receive_snapshot(stream, &directory).await;
                received.inspect_err(|error| self.needs_everything |= is_misfit(error.to_string()))?;
            }
            copies.push(ReceivedCopy { volume, number, generation: snapshot.generation, snapshot: snapshot.name, taken_at });
        }
        let volumes = generations(&copies);
        let is_first = self.status.borrow().0.volumes != volumes;
        let own = Arc::clone(&context);
        let committing = on_disk(move || {
            own.store.commit_received(&copies)?;
            if is_first {
                // The inventory repeats this after a failure, and keeps the records up to date.
                record(&own, &work).or_log();
            }
            Ok(())
        });
        committing.await.map_err(StandbyError::failed)?;
        self.needs_everything = false;
        self.status.send_modify(|(status, at)| {
            if is_first {
                context.shared.volumes.copies_changed.notify_one();
            }
            (status.volumes, status.age, status.failure, *at) = (volumes, Duration::ZERO, None, began);
        });
        Ok(())
    }
}
