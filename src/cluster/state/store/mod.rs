//! The published state: the newest value for readers, and the change feed for listeners.

pub(crate) mod job_watches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, watch};

use crate::changes::AllocationChange;
use crate::store::job_watches::JobWatches;
use crate::{Change, Changes, State, Table};
use pannier_model::download::Download;
use pannier_model::{JobKey, NodeId};
use pannier_util::sync::lock;

/// How many publications a slow listener may fall behind before it gets an error.
const FEED_CAPACITY: usize = 4096;

/// A batch of applied entries with the state after the last of them.
#[derive(Clone)]
pub struct Publication {
    pub state: Arc<State>,
    pub changes: Arc<[Changes]>,
    /// The state was replaced as a whole (a snapshot was installed). `changes` does not contain the differences.
    pub replaced: bool,
}

/// Only the Raft state machine writes it, once per applied batch.
pub struct Store {
    current: ArcSwap<State>,
    feed: broadcast::Sender<Publication>,
    table_indexes: [watch::Sender<u64>; Table::COUNT],
    applied: watch::Sender<u64>,
    /// How often the state was replaced as a whole.
    replacements: watch::Sender<u64>,
    /// Signals that a token, policy or role may have changed.
    credentials: watch::Sender<()>,
    /// For tasks that wait for changes that a certain node must act on.
    nodes: Mutex<BTreeMap<NodeId, watch::Sender<()>>>,
    jobs: Mutex<JobWatches>,
}

impl Store {
    pub fn new(state: State) -> Arc<Self> {
        let (feed, _) = broadcast::channel(FEED_CAPACITY);
        Arc::new(Self {
            table_indexes: Table::ALL.map(|table| watch::Sender::new(state.table_index(table))),
            applied: watch::Sender::new(state.index()),
            replacements: watch::Sender::new(0),
            credentials: watch::Sender::new(()),
            current: ArcSwap::from_pointee(state),
            feed,
            nodes: Mutex::default(),
            jobs: Mutex::default(),
        })
    }

    /// The newest published state.
    pub fn load(&self) -> Arc<State> {
        self.current.load_full()
    }

    /// All later publications, in order. A listener that falls behind gets an error and must start over from [`Self::load`].
    pub fn subscribe(&self) -> broadcast::Receiver<Publication> {
        self.feed.subscribe()
    }

    /// The index of the last change of `table`, as something to wait on.
    pub fn watch_table(&self, table: Table) -> watch::Receiver<u64> {
        self.table_indexes[table as usize].subscribe()
    }

    /// The last applied index, as something to wait on.
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Changes whenever the state is replaced as a whole.
    pub fn watch_replacements(&self) -> watch::Receiver<u64> {
        self.replacements.subscribe()
    }

    /// Changes whenever the rights of a token may have changed.
    pub fn watch_credentials(&self) -> watch::Receiver<()> {
        self.credentials.subscribe()
    }

    /// Changes whenever something has changed that this node must act on. Plans, operators and garbage collection cause
    /// such changes, the node's own reports do not.
    pub fn watch_node(&self, node: NodeId) -> watch::Receiver<()> {
        let mut nodes = lock(&self.nodes);
        nodes.entry(node).or_insert_with(|| watch::Sender::new(())).subscribe()
    }

    /// Changes with the job, its allocations, evaluations, deployments and children. For a run without a job, it changes when the run
    /// stops waiting. The value is the index of the last such change, or a later one if nobody has watched the job since.
    pub fn watch_job(&self, key: &JobKey) -> watch::Receiver<u64> {
        let mut jobs = lock(&self.jobs);
        jobs.subscribe(key, self.current.load().index())
    }

    fn wake_nodes(&self, changes: &[Changes], replaced: bool) {
        let mut nodes = lock(&self.nodes);
        // Assignments also tell a node whether the cluster network is on.
        let mut tables = changes.iter().flat_map(|entry| &entry.changes).map(Change::table);
        if replaced || tables.any(|table| table == Table::ClusterNetworks) {
            nodes.values().for_each(|sender| sender.send_modify(|()| {}));
            return;
        }
        let concerned = changes.iter().flat_map(|entry| &entry.changes).filter_map(|change| match change {
            Change::Allocation { source: AllocationChange::Client, .. } => None,
            Change::Node { before: Some(before), after: Some(after) } if before.site() != after.site() => Some(after.id),
            Change::Allocation { before, after, .. } => after.as_ref().or(before.as_ref()).map(|row| row.node_id),
            _ => change.of_object::<Download>().and_then(|change| change.after.or(change.before)).map(|row| row.key.node),
        });
        let with_volumes = changes.iter().flat_map(|entry| &entry.changes).flat_map(Change::volume_nodes);
        for node in concerned.chain(with_volumes).collect::<BTreeSet<NodeId>>() {
            // Nobody listens: the node is no longer connected to this server.
            if nodes.get(&node).is_some_and(|sender| sender.send(()).is_err()) {
                nodes.remove(&node);
            }
        }
    }

    /// Wakes the nodes that get all their assignments again because another node has changed.
    fn wake_peers(&self, before: &State, state: &State) {
        if before.collections.ptr_eq(&state.collections) {
            return;
        }
        let nodes = lock(&self.nodes);
        for (node, sender) in &*nodes {
            if state.last_collection(*node) > before.index() {
                sender.send_replace(());
            }
        }
    }

    /// Publishes the state after a batch of entries.
    pub fn publish(&self, state: Arc<State>, changes: Vec<Changes>, replaced: bool) {
        let before = self.current.swap(Arc::clone(&state));
        // This comes first, so that a stream ends before it gets these changes.
        let has_changed = |table| before.table_index(table) != state.table_index(table);
        if replaced
            || !Arc::ptr_eq(before.security(), state.security())
            || [Table::Tokens, Table::AclPolicies, Table::AclRoles].into_iter().any(has_changed)
        {
            self.credentials.send_replace(());
        }
        self.wake_nodes(&changes, replaced || state.memory_limits_index() != before.memory_limits_index());
        if has_changed(Table::Nodes) || !Arc::ptr_eq(before.security(), state.security()) {
            self.wake_peers(&before, &state);
        }
        lock(&self.jobs).wake(&changes, replaced, state.index());
        if !replaced {
            lock(&self.jobs).wake_each(state.runs_that_have_left_queues(&before), state.index());
        }
        // It is not an error if nobody listens.
        let _ = self.feed.send(Publication { state: Arc::clone(&state), changes: changes.into(), replaced });
        if replaced {
            self.replacements.send_modify(|count| *count += 1);
        }
        for table in Table::ALL {
            let index = state.table_index(table);
            self.table_indexes[table as usize].send_if_modified(|current| std::mem::replace(current, index) != index);
        }
        self.applied.send_if_modified(|current| std::mem::replace(current, state.index()) != state.index());
    }
}
