//! Tests of the log store with a device in memory (order, grouping and failure of writes), and openraft's test suite with the real device.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftLogReader, StorageError};
use tokio::sync::{mpsc, oneshot, watch};

use super::LogStore;
use super::device::Recovered;
use super::memory::Memory;
use crate::compaction::SnapshotPressure;
use crate::config::SnapshotThresholds;
use crate::levels::Levels;
use crate::snapshots::SnapshotDirectory;
use crate::state_machine::StateMachine;
use crate::types::{Entry, LeaderId, LogId, Proposal, SnapshotMeta, TypeConfig, Vote};
use pannier_state::command::Request;
use pannier_state::{Command, State, Store};

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId { leader_id: LeaderId { term, node_id: 1 }, index }
}

pub(crate) fn blank(term: u64, index: u64) -> Entry {
    Entry { log_id: log_id(term, index), payload: EntryPayload::Blank }
}

pub(crate) fn request(term: u64, index: u64, id: u128) -> Entry {
    let proposal = Proposal::new(Request { id, command: Command::Noop }).unwrap();
    Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(proposal) }
}

pub(crate) fn vote(term: u64) -> Vote {
    Vote { leader_id: LeaderId { term, node_id: 1 }, committed: false }
}

/// A log in memory, with a handle to make it fail.
pub(crate) fn memory_store() -> (LogStore, Memory) {
    let memory = Memory::default();
    (store(&memory), memory)
}

fn store(memory: &Memory) -> LogStore {
    LogStore::start(memory.clone(), &Recovered::default(), 0).unwrap()
}

/// Appends an entry. The returned channel reports when it is durable.
async fn append(store: &mut LogStore, entry: Entry) -> oneshot::Receiver<io::Result<()>> {
    let (callback, flushed) = signal();
    store.append([entry], callback).await.unwrap();
    flushed
}

fn signal() -> (IOFlushed<TypeConfig>, oneshot::Receiver<io::Result<()>>) {
    use openraft::type_config::TypeConfigExt;
    let (sender, receiver) = TypeConfig::oneshot();
    (IOFlushed::signal(sender), receiver)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::disallowed_methods, reason = "the test calls it on a plain thread")]
async fn a_reader_goes_by_the_log_as_it_is_after_a_truncation() {
    let (mut store, memory) = memory_store();
    for index in 0..6 {
        append(&mut store, blank(1, index)).await.await.unwrap().unwrap();
    }
    let (mut other, runtime) = (store.clone(), tokio::runtime::Handle::current());
    memory.interrupt_next_read(move || {
        runtime.block_on(async move {
            other.truncate_after(Some(log_id(1, 2))).await.unwrap();
            append(&mut other, blank(2, 3)).await.await.unwrap().unwrap();
        });
    });
    let read = store.try_get_log_entries(1..6).await.unwrap();
    let found: Vec<LogId> = read.iter().map(|entry| entry.log_id).collect();
    assert_eq!(found, [log_id(1, 1), log_id(1, 2), log_id(2, 3)]);
}

#[tokio::test]
async fn what_queues_up_behind_a_write_becomes_one_write() {
    let memory = Memory::default();
    let mut store = store(&memory);
    memory.hold(true);
    let first = append(&mut store, blank(1, 0)).await;
    memory.wait_begun(1);
    let mut flushed = vec![first];
    for index in 1..6 {
        flushed.push(append(&mut store, blank(1, index)).await);
    }
    store.save_committed(Some(log_id(1, 0))).await.unwrap();
    // The entries are readable before they are written.
    assert_eq!(store.try_get_log_entries(0..6).await.unwrap().len(), 6);
    assert!(flushed.iter_mut().all(|flushed| flushed.try_recv().is_err()), "nothing is reported before it is durable");
    memory.hold(false);
    for flushed in flushed {
        flushed.await.unwrap().unwrap();
    }
    store.save_vote(&vote(2)).await.unwrap();
    assert_eq!(memory.writes(), [(1, true), (6, true), (1, true)]);
}

#[tokio::test]
async fn a_write_that_hangs_is_seen_before_it_ends() {
    let memory = Memory::default();
    let mut store = store(&memory);
    memory.hold(true);
    let flushed = append(&mut store, blank(1, 0)).await;
    memory.wait_begun(1);
    while store.slowest_write() < Duration::from_millis(5) {
        tokio::task::yield_now().await;
    }
    memory.hold(false);
    flushed.await.unwrap().unwrap();
    assert!(store.slowest_write() >= Duration::from_millis(5));
    assert_eq!(store.slowest_write(), Duration::ZERO, "told once");
}

#[tokio::test]
async fn the_committed_index_alone_costs_no_sync() {
    let memory = Memory::default();
    let mut store = store(&memory);
    store.save_committed(Some(log_id(1, 0))).await.unwrap();
    store.close().await;
    assert_eq!(memory.writes(), [(1, false)]);
}

#[tokio::test]
async fn a_failed_write_is_reported_and_ends_all_writing() {
    let memory = Memory::default();
    let mut store = store(&memory);
    append(&mut store, blank(1, 0)).await.await.unwrap().unwrap();
    memory.fail(io::ErrorKind::StorageFull);
    let error = append(&mut store, blank(1, 1)).await.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert!(error.to_string().contains("cannot write the log"), "{error}");
    // Operations that are not written again must fail too.
    assert_eq!(store.save_vote(&vote(3)).await.unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(memory.writes().len(), 1);
}

#[tokio::test]
async fn entries_that_left_memory_are_read_from_the_device() {
    let memory = Memory::default();
    let mut store = store(&memory);
    for index in 0..5 {
        append(&mut store, blank(1, index)).await.await.unwrap().unwrap();
    }
    memory.hold(true);
    let unwritten = append(&mut store, blank(1, 5)).await;
    let indexes: Vec<u64> = store.try_get_log_entries(2..9).await.unwrap().iter().map(|entry| entry.log_id.index).collect();
    assert_eq!(indexes, [2, 3, 4, 5]);
    memory.hold(false);
    unwritten.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_closed_log_says_so() {
    let mut store = store(&Memory::default());
    store.close().await;
    assert_eq!(store.save_vote(&vote(1)).await.unwrap_err().kind(), io::ErrorKind::NotConnected);
}

/// Sends the `closed` channel of each log that it opens.
struct Builder(mpsc::UnboundedSender<watch::Receiver<()>>);

impl StoreBuilder<TypeConfig, LogStore, StateMachine, tempfile::TempDir> for Builder {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let (log, _) = LogStore::open(&directory.path().join("raft")).unwrap();
        self.0.send(log.closed.clone()).unwrap();
        let snapshots = Arc::new(SnapshotDirectory::open(&directory.path().join("snapshots")).unwrap());
        let pressure = Arc::new(SnapshotPressure::new(SnapshotThresholds::default()));
        Ok((
            directory,
            log,
            StateMachine::new(
                SnapshotMeta::default(),
                State::default(),
                Store::new(State::default()),
                snapshots,
                pressure,
                Arc::new(Levels::new(false)),
            ),
        ))
    }
}

#[tokio::test]
async fn openraft_is_content_with_the_log_and_the_state_machine() {
    let (opened, mut logs) = mpsc::unbounded_channel();
    Box::pin(Suite::test_all(Builder(opened))).await.unwrap();
    // The suite only drops its logs. RocksDB aborts if the process exits while a writer still closes its database.
    while let Some(mut closed) = logs.recv().await {
        closed.changed().await.unwrap_err();
    }
}
