//! Receives one copy of a set, and commits it.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};

use super::super::copies::{record, retire_superseded};
use super::super::{StandbyError, link};
use super::Receiver;
use super::progress::{Assignment, Progress, Pull};
use crate::protection::keeper::is_snapshot_name;
use crate::volumes::{Context, on_disk};
use pannier_model::standby::{Snapshot, SnapshotOffer, SnapshotRequest};
use pannier_model::{NodeId, VolumeId};
use pannier_runtime::lease;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_volumes::{Integrity, ReceivedCopy, VolumeError};

/// The primary first writes all that it has in memory.
const OFFER_TIMEOUT: Duration = Duration::from_secs(60);

/// What is left of that time when a takeover begins or ends. The request may hang in a connection that has died.
const OUTDATED_OFFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The primary may power off before it has answered the confirmation of its last copy.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// A step on this node's disk that takes longer is reported as a failure.
const SLOW_DISK: Duration = Duration::from_secs(30);

/// What `btrfs receive` says if a stream does not fit the snapshot that this node has.
const MISFITS: [&str; 4] = ["parent subvolume", "clone", "No such file", "Input/output error"];

/// What `btrfs` says about a full image.
const NO_SPACE: &str = "No space";

#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error("the volume's node does not answer")]
    NoAnswer,
    #[error("the two nodes do not have the same state yet")]
    DifferentState,
    #[error("the name of a snapshot is not valid")]
    InvalidName,
    /// With the message of `btrfs receive`.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Link(#[from] StandbyError),
    #[error(transparent)]
    Disk(#[from] VolumeError),
}

/// Snapshots that are in their images, but do not count yet.
pub struct Fetched {
    copies: Vec<ReceivedCopy>,
    pull: Pull,
    is_first: bool,
}

pub(super) struct Transfers<'a> {
    receiver: &'a Receiver,
    /// The volumes whose next stream must have everything.
    misfits: BTreeSet<VolumeId>,
    /// The generations whose first offer has counted as a grant.
    granted: Vec<(VolumeId, u32)>,
    /// Whether the last request was refused or not answered.
    has_failed_request: bool,
}

impl PullError {
    pub fn is_lack_of_room(&self) -> bool {
        match self {
            Self::Disk(VolumeError::NoRoom(_)) => true,
            Self::Disk(VolumeError::Io { source, .. }) => source.kind() == io::ErrorKind::StorageFull,
            Self::Rejected(message) | Self::Disk(VolumeError::Program { message, .. }) => message.contains(NO_SPACE),
            _ => false,
        }
    }

    /// An own snapshot that has never served as a base gets only one attempt.
    fn is_misfit(&self, has_own_base: bool) -> bool {
        let Self::Rejected(message) = self else { return false };
        !self.is_lack_of_room() && (has_own_base || MISFITS.iter().any(|text| message.contains(text)))
    }

    fn of_btrfs(error: StandbyError) -> Self {
        if let StandbyError::Failed(message) = error { Self::Rejected(message) } else { Self::Link(error) }
    }
}

impl<'a> Transfers<'a> {
    pub fn new(receiver: &'a Receiver) -> Self {
        Self { receiver, misfits: BTreeSet::new(), granted: Vec::new(), has_failed_request: false }
    }

    /// It can be cancelled at any time.
    pub async fn fetch(&mut self, assignment: &Assignment) -> Result<Fetched, PullError> {
        let receiver = self.receiver;
        let number = receiver.number;
        let mut stored = receiver.load_copies().await?;
        stored.retain(|copy| assignment.volumes.contains(&(copy.volume, copy.generation)));
        let is_first = receiver.read(Progress::generations) != assignment.volumes;
        let bases = self.bases(assignment, &stored).await?;

        let requested_at = lease::now();
        let taken_at = Timestamp::now();
        let offer = Box::pin(self.checked_offer(assignment, bases)).await;
        self.record_request(offer.is_ok());
        let offer = offer?;
        if is_first {
            self.grant_once(assignment).await?;
        }
        let pull = Pull { requested_at, offered_at: lease::now(), is_last: offer.is_last };

        let work = receiver.context.shared.volumes.work.borrow().clone().unwrap_or_default();
        let incoming = assignment.volumes.clone();
        self.on_disk(move |context| retire_superseded(context, &work, &incoming, number)).await?;
        let mut copies = Vec::new();
        for snapshot in offer.snapshots {
            let Snapshot { volume, generation, .. } = snapshot;
            let previous = stored.iter().find(|copy| copy.volume == volume && snapshot.base.as_ref() == Some(&copy.snapshot));
            if previous.is_none_or(|copy| copy.snapshot != snapshot.name) {
                let own_base = if previous.is_none() { snapshot.base.as_deref() } else { None };
                let received = Box::pin(self.receive(assignment.primary, &snapshot, own_base)).await;
                if received.as_ref().is_err_and(|error| error.is_misfit(own_base.is_some())) {
                    self.misfits.insert(volume);
                }
                received?;
            }
            let chain = previous.map_or(&snapshot.name, |copy| &copy.chain).clone();
            let integrity = Integrity::Unverified;
            copies.push(ReceivedCopy { volume, number, generation, snapshot: snapshot.name, taken_at, chain, integrity });
        }
        Ok(Fetched { copies, pull, is_first })
    }

    pub async fn commit(&mut self, assignment: &Assignment, Fetched { copies, pull, is_first }: Fetched) -> Result<(), PullError> {
        let receiver = self.receiver;
        let volumes = &receiver.context.shared.volumes;
        let primary = assignment.primary;
        let bases = copies.iter().map(|copy| (copy.volume, copy.snapshot.clone())).collect();
        let work = volumes.work.borrow().clone().unwrap_or_default();
        let committing = self.on_disk(move |context| {
            context.store.commit_received(&copies, primary)?;
            if is_first {
                // The inventory repeats this after a failure, and keeps the records up to date.
                for copy in &copies {
                    record(context, &work, copy.volume).or_log();
                }
            }
            Ok(())
        });
        committing.await?;
        self.misfits.clear();
        receiver.load_copies().await?;
        let unreached_port = Box::pin(link::unreached_port(&receiver.context.shared, primary)).await;
        receiver.progress.send_modify(|progress| {
            progress.record_route(unreached_port, pull.requested_at);
            progress.pull = Some(pull);
            progress.pull_failure = None;
        });
        if is_first {
            volumes.copies_changed.notify_one();
        }
        if pull.is_last {
            // The primary delays its shutdown until a request names this copy.
            let confirming = Box::pin(self.request(primary, bases, None));
            timeout(CONFIRMATION_TIMEOUT, confirming).await.unwrap_or(Err(PullError::NoAnswer)).or_log();
        }
        Ok(())
    }

    /// Without a copy of a volume, these are the snapshots from this node's time as its primary.
    async fn bases(&self, assignment: &Assignment, stored: &[ReceivedCopy]) -> Result<Vec<(VolumeId, String)>, PullError> {
        let primary = assignment.primary;
        let mut bases = Vec::new();
        for id in assignment.ids() {
            let copy = stored.iter().find(|copy| copy.volume == id);
            if self.misfits.contains(&id) || copy.is_some_and(|copy| copy.integrity == Integrity::Damaged) {
                continue;
            }
            let names = match copy {
                Some(copy) => vec![copy.snapshot.clone()],
                None => self.on_disk(move |context| Ok(context.store.bases(id, primary))).await?,
            };
            bases.extend(names.into_iter().map(|name| (id, name)));
        }
        Ok(bases)
    }

    async fn request(
        &self,
        primary: NodeId,
        bases: Vec<(VolumeId, String)>,
        takeover: Option<Timestamp>,
    ) -> Result<SnapshotOffer, PullError> {
        let Receiver { context, set, number, .. } = self.receiver;
        let contact = link::own_contact(&context.shared, primary).await?;
        let request = SnapshotRequest { standby: context.node(), number: *number, bases, takeover, contact };
        Ok(link::snapshots_of(&context.shared, primary, *set, request).await?)
    }

    async fn checked_offer(&self, assignment: &Assignment, bases: Vec<(VolumeId, String)>) -> Result<SnapshotOffer, PullError> {
        let outdated = async {
            self.receiver.until(|progress| progress.assignment.takeover != assignment.takeover).await;
            sleep(OUTDATED_OFFER_TIMEOUT).await;
        };
        let offer = tokio::select! {
            biased;
            offer = Box::pin(self.request(assignment.primary, bases, assignment.planned_takeover())) => offer?,
            _ = timeout(OFFER_TIMEOUT, outdated) => return Err(PullError::NoAnswer),
        };
        let offered: Vec<_> = offer.snapshots.iter().map(|snapshot| (snapshot.volume, snapshot.generation)).collect();
        if offered != assignment.volumes {
            return Err(PullError::DifferentState);
        }
        let is_valid = |snapshot: &Snapshot| is_snapshot_name(&snapshot.name) && snapshot.base.as_deref().is_none_or(is_snapshot_name);
        if offer.snapshots.iter().all(is_valid) { Ok(offer) } else { Err(PullError::InvalidName) }
    }

    /// A lasting failure ends a switch. So that of a request ends with the next offer, and not only after the transfer.
    fn record_request(&mut self, has_offer: bool) {
        if has_offer && self.has_failed_request {
            self.receiver.progress.send_modify(|progress| progress.pull_failure = None);
        }
        self.has_failed_request = !has_offer;
    }

    /// The primary may have given itself a lease just before it first heard of this standby. Later offers are no sign that its disk works.
    async fn grant_once(&mut self, assignment: &Assignment) -> Result<(), PullError> {
        if self.granted == assignment.volumes {
            return Ok(());
        }
        let ids = assignment.ids();
        if !Box::pin(link::grant(&self.receiver.context.shared, assignment.primary, &ids, self.receiver.number)).await {
            return Err(PullError::DifferentState);
        }
        self.granted.clone_from(&assignment.volumes);
        Ok(())
    }

    async fn receive(&self, primary: NodeId, snapshot: &Snapshot, own_base: Option<&str>) -> Result<(), PullError> {
        let context = &self.receiver.context;
        let id = snapshot.volume;
        let directory = self.on_disk(move |context| context.store.prepare_to_receive(id)).await?;
        if let Some(name) = own_base {
            let base = context.store.bases_path(id, primary).join(name);
            self.receive_own(&base, &directory).await.map_err(PullError::of_btrfs)?;
        }
        let opening = Box::pin(link::snapshot_data(&context.shared, primary, snapshot));
        let data = timeout(OFFER_TIMEOUT, opening).await.map_err(|_| PullError::NoAnswer)??;
        context.shared.config.host.receive_snapshot(data, &directory).await.map_err(PullError::of_btrfs)
    }

    /// `btrfs receive` 6.2 clones blocks only from received snapshots (<https://github.com/kdave/btrfs-progs/pull/862>). So this node
    /// receives the empty difference between its own snapshot and itself. The result shares all its blocks.
    async fn receive_own(&self, snapshot: &Path, directory: &Path) -> Result<(), StandbyError> {
        let host = &self.receiver.context.shared.config.host;
        let mut sent = host.send_snapshot(snapshot, Some(snapshot))?;
        let reading = blocking::run(move || {
            let mut bytes = Vec::new();
            sent.read_to_end(&mut bytes).map(|_| Bytes::from(bytes))
        });
        let bytes = reading.await.flatten();
        host.receive_snapshot(stream::iter([bytes]).boxed(), directory).await
    }

    /// It goes on waiting for a file system that hangs, because each new attempt would block another thread.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Context) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let context = Arc::clone(&self.receiver.context);
        let mut working = pin!(on_disk(move || work(&context)));
        if let Ok(result) = timeout(SLOW_DISK, &mut working).await {
            return result;
        }
        self.receiver.progress.send_modify(|progress| progress.pull_failure = Some("the standby's disk does not answer".into()));
        working.await
    }
}
