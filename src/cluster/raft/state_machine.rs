//! Applies committed entries to the state.
//!
//! The state machine applies a batch to its own copy of the state, publishes the result once, and only then answers the proposers. A
//! proposer that has its response therefore finds the effect in [`Store::load`]. The state lives in memory. Snapshots make it durable; at
//! the start, later entries are applied again from the log.

use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder, alias};

use super::compaction::SnapshotPressure;
use super::levels::Levels;
use super::log_store::entry_bytes;
use super::snapshot_file::{SnapshotFile, SnapshotFileError};
use super::snapshots::SnapshotDirectory;
use super::types::{ApplyResult, Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use pannier_state::command::Request;
use pannier_state::{Changes, Command, Reply, State, Store, snapshot};
use pannier_util::blocking;

type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotFile>;

pub(super) struct StateMachine {
    /// It has kilobytes, and openraft moves the state machine through many frames.
    state: Box<State>,
    applied: Option<LogId>,
    membership: StoredMembership,
    store: Arc<Store>,
    snapshots: Arc<SnapshotDirectory>,
    pressure: Arc<SnapshotPressure>,
    levels: Arc<Levels>,
}

impl StateMachine {
    /// Starts from a restored snapshot.
    pub(super) fn new(
        meta: SnapshotMeta,
        state: State,
        store: Arc<Store>,
        snapshots: Arc<SnapshotDirectory>,
        pressure: Arc<SnapshotPressure>,
        levels: Arc<Levels>,
    ) -> Self {
        Self { state: Box::new(state), applied: meta.last_log_id, membership: meta.last_membership, store, snapshots, pressure, levels }
    }

    /// A panic in `apply` would repeat on every server and at every start, so it must stop the server with its reason. If it only unwound
    /// the task, proposers would wait forever. The state is not used after a panic.
    fn apply_or_stop(&mut self, entry: &Entry) -> io::Result<(ApplyResult, Option<Changes>)> {
        panic::catch_unwind(AssertUnwindSafe(|| self.apply_entry(entry))).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
            io::Error::other(format!("applying entry {} panicked: {}", entry.log_id, text.unwrap_or("no message")))
        })
    }

    fn apply_entry(&mut self, entry: &Entry) -> (ApplyResult, Option<Changes>) {
        let index = entry.log_id.index;
        let response = match &entry.payload {
            EntryPayload::Normal(proposal) => {
                self.levels.note(proposal.level());
                let (response, changes) = self.state.apply(self.state.index_of_entry(index), proposal.request());
                (response, Some(changes))
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                self.pass(index)
            }
            EntryPayload::Blank => self.pass(index),
        };
        self.applied = Some(entry.log_id);
        self.pressure.record(entry_bytes(entry));
        response
    }

    /// Blank and membership entries only advance the state's index. The very first entry has index 0, which the empty state has already.
    fn pass(&mut self, index: u64) -> (ApplyResult, Option<Changes>) {
        let index = self.state.index_of_entry(index);
        if index > self.state.index() {
            let _ = self.state.apply(index, &Request { id: 0, command: Command::Noop });
        }
        (Ok(Reply { index, dropped_placements: 0 }), None)
    }

    fn publish(&self, changes: Vec<Changes>, replaced: bool) {
        self.store.publish(Arc::new(State::clone(&self.state)), changes, replaced);
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let mut changes = Vec::new();
        let mut responses = Vec::new();
        let mut replaced = false;
        while let Some((entry, responder)) = entries.try_next().await? {
            let (response, touched) = self.apply_or_stop(&entry)?;
            replaced |= response.is_ok() && is_restore(&entry);
            changes.extend(touched.filter(|touched| !touched.changes.is_empty()));
            responses.extend(responder.map(|responder| (responder, response)));
        }
        self.publish(changes, replaced);
        for (responder, response) in responses {
            responder.send(response);
        }
        self.pressure.announce();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            counted: self.pressure.reset(),
            meta: SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() },
            state: State::clone(&self.state),
            snapshots: Arc::clone(&self.snapshots),
            pressure: Arc::clone(&self.pressure),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
        let (snapshots, pressure) = (Arc::clone(&self.snapshots), Arc::clone(&self.pressure));
        let meta = meta.clone();
        let (meta, state, level) = run(move || {
            let contents = file.read()?;
            let (state, level) = (snapshot::decode(contents.data())?, snapshot::level_of(contents.data())?);
            pressure.wrote(contents.data().len() as u64);
            // A received snapshot is not in the snapshot directory yet.
            if file.path.parent() != Some(snapshots.path()) {
                snapshots.save(&meta, [Ok(contents.data())])?;
            }
            Ok((meta, state, level))
        })
        .await?;
        self.levels.note(level);
        *self.state = state;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership;
        self.pressure.reset();
        self.publish(Vec::new(), true);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = Arc::clone(&self.snapshots);
        let newest = run(move || snapshots.newest()).await?;
        Ok(newest.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Whether the entry replaces the whole state.
fn is_restore(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if matches!(proposal.request().command, Command::Restore { .. }))
}

/// Time until the next attempt when the disk is full.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Writes an immutable copy of the state to a snapshot file.
pub(super) struct SnapshotBuilder {
    meta: SnapshotMeta,
    state: State,
    snapshots: Arc<SnapshotDirectory>,
    pressure: Arc<SnapshotPressure>,
    /// Entries and bytes applied since the previous snapshot.
    counted: (u64, u64),
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        loop {
            match self.write().await {
                // An error would stop the server, although the log may still have space.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    tracing::error!(%error, "the disk is full: the next snapshot is written when there is space");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                outcome => return outcome,
            }
        }
    }
}

impl SnapshotBuilder {
    async fn write(&self) -> io::Result<Snapshot> {
        let (meta, state) = (self.meta.clone(), self.state.clone());
        let (snapshots, pressure, counted) = (Arc::clone(&self.snapshots), Arc::clone(&self.pressure), self.counted);
        run(move || {
            match snapshots.save(&meta, snapshot::encode_rows(&state)) {
                Ok(snapshot) => {
                    pressure.wrote(snapshot.length()?);
                    Ok(Snapshot { meta, snapshot })
                }
                // Reporting the error would stop the server, although the log may still have space. The previous snapshot, if there is one,
                // is returned instead, and a later attempt writes a new one.
                Err(error) => match snapshots.newest() {
                    Ok(Some((meta, snapshot))) => {
                        pressure.restore(counted);
                        tracing::error!(%error, "the snapshot could not be written; the log grows until this works");
                        Ok(Snapshot { meta, snapshot })
                    }
                    _ => Err(error),
                },
            }
        })
        .await
    }
}

async fn run<T: Send + 'static>(work: impl FnOnce() -> Result<T, SnapshotFileError> + Send + 'static) -> io::Result<T> {
    match blocking::run(work).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(SnapshotFileError::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        Err(panicked) => Err(panicked),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SnapshotThresholds;
    use crate::log_store::tests::{blank, request};
    use crate::snapshots::Restored;

    fn machine(directory: &tempfile::TempDir) -> StateMachine {
        let snapshots = Arc::new(SnapshotDirectory::open(directory.path()).unwrap());
        let pressure = Arc::new(SnapshotPressure::new(SnapshotThresholds::default()));
        StateMachine::new(
            SnapshotMeta::default(),
            State::default(),
            Store::new(State::default()),
            snapshots,
            pressure,
            Arc::new(Levels::new(false)),
        )
    }

    async fn apply(machine: &mut StateMachine, entries: Vec<Entry>) -> io::Result<()> {
        machine.apply(futures_util::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await
    }

    #[tokio::test]
    async fn a_received_snapshot_replaces_the_state_and_says_so() {
        let directories = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let mut sender = machine(&directories[0]);
        apply(&mut sender, vec![blank(1, 0), request(1, 1, 7), request(1, 2, 8)]).await.unwrap();
        let mut builder = sender.get_snapshot_builder().await;
        // Entries applied later do not change the snapshot.
        apply(&mut sender, vec![request(1, 3, 9)]).await.unwrap();
        let built = builder.build_snapshot().await.unwrap();

        let mut receiver = machine(&directories[1]);
        let mut feed = receiver.store.subscribe();
        receiver.install_snapshot(&built.meta, built.snapshot).await.unwrap();
        let publication = feed.try_recv().unwrap();
        assert!(publication.replaced);
        assert_eq!(publication.state.index(), 2);
        apply(&mut receiver, vec![request(1, 3, 9)]).await.unwrap();
        assert_eq!(snapshot::encode(&receiver.store.load()).unwrap(), snapshot::encode(&sender.store.load()).unwrap());
        // The receiver has stored the snapshot durably too.
        let Restored { meta, state, .. } = receiver.snapshots.restore(built.meta.last_log_id).unwrap();
        assert_eq!((meta, state.index()), (built.meta, 2));
    }

    #[tokio::test]
    async fn a_panic_while_applying_is_an_error_with_a_reason() {
        let directory = tempfile::tempdir().unwrap();
        let mut machine = machine(&directory);
        apply(&mut machine, vec![request(1, 4, 7)]).await.unwrap();
        // `State::apply` asserts that indexes only increase.
        let error = apply(&mut machine, vec![request(1, 4, 8)]).await.unwrap_err().to_string();
        assert!(error.contains("panicked: entries are applied once and in order"), "{error}");
        assert_eq!(machine.store.load().index(), 4);
    }
}
