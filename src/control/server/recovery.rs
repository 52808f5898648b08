//! Continues a cluster whose servers were lost from a state that may be older than what its nodes have seen.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::snapshots::{internal, restore_commands};
use super::volumes::interrupted::end_operations;
use super::{Server, ServerError};
use crate::variables::root_keys;
use pannier_codec::{CodecError, Persisted};
use pannier_model::security::{SavedMembers, SecurityChange};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Node, NodeStatus};
use pannier_raft::Raft;
use pannier_state::command::Request;
use pannier_state::objects::Write;
use pannier_state::{Command, State, snapshot};
use pannier_tls::seal::SealKey;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_util::errors::OrLog as _;
use pannier_util::random::random_u128;
use pannier_util::task;

/// More entries than the lost servers can plausibly have written after the recovered state.
const LOST_INDEXES: u64 = 10_000_000;

/// More entries than a recovered cluster writes in a second, on average.
const INDEXES_PER_SECOND: u64 = 100;

/// The content of [`pannier_model::backup_policy::MEMBERS_FILE`].
#[derive(Serialize, Deserialize)]
struct MembersFile(SavedMembers);

impl Persisted for MembersFile {
    const KIND: u8 = 92;
    const VERSION: u16 = 1;
}

pub(crate) fn encode_members(members: SavedMembers) -> Result<Vec<u8>, CodecError> {
    pannier_codec::encode(&MembersFile(members))
}

pub fn decode_members(encoded: &[u8]) -> Result<SavedMembers, CodecError> {
    Ok(pannier_codec::decode::<MembersFile>(encoded)?.0)
}

/// Advances the index of a saved state by its age.
///
/// Nodes may have returned to an earlier recovery from the same backups. They wait for a newer index than they have seen there.
pub fn advance_by_age(saved: &[u8], age: Duration) -> Result<Vec<u8>, ServerError> {
    let mut state = snapshot::decode(saved).map_err(internal)?;
    let index = state.index() + 1 + age.as_secs() * INDEXES_PER_SECOND;
    state.apply(index, &Request { id: 0, command: Command::Noop }).0.map_err(internal)?;
    snapshot::encode(&state).map_err(internal)
}

/// Writes the current assignments, which outlast a restore, into the metadata of the saved nodes. Returns whether any has changed.
pub(super) fn keep_sites(saved: &mut State, current: &State) -> bool {
    let mut is_changed = false;
    for (node, site) in &current.security().sites.nodes {
        if saved.node(*node).is_some() && saved.security().sites.nodes.get(node) != Some(site) {
            let command = Command::ChangeSecurity { change: SecurityChange::SetNodeSite(*node, Some(site.clone())) };
            saved.apply(saved.index() + 1, &Request { id: 0, command }).0.map(drop).or_log();
            is_changed = true;
        }
    }
    is_changed
}

/// Whether `key` is the sealing key of the cluster that has saved this state.
pub fn opens_variables(key: &SealKey, saved: &[u8]) -> Result<bool, ServerError> {
    let state = snapshot::decode(saved).map_err(|error| ServerError::Invalid(vec![format!("the state cannot be read: {error}")]))?;
    Ok(state.root_keys().next_back().is_none_or(|row| root_keys::open(key, row).is_ok()))
}

impl Server {
    /// Removes the schedule and the secrets of the state's backups. A pause after a recovery stays.
    pub async fn disable_state_backups(&self) -> Result<(), ServerError> {
        let state = self.store().load();
        let Some(row) = state.object::<Backups>(&BackupSubject::Cluster) else { return Ok(()) };
        let write = match row.is_paused {
            true => Write::put(Backups { restored_at: row.restored_at, ..Backups::paused() }),
            false => Write::<Backups>::delete(BackupSubject::Cluster),
        };
        self.propose(write.into()).await.map(drop)
    }
}

pub(super) fn describe_awaited(state: &State, node: pannier_model::NodeId) -> &'static str {
    if state.is_member(node) {
        "it has not joined since the recovery, and returns by itself when it reaches a server"
    } else {
        "it has not joined since the recovery, and needs a new join token"
    }
}

/// Marks the nodes of a lost cluster that have not joined `current`, so that they do not seem to work. Returns whether there are any.
pub(super) fn mark_awaited_nodes(saved: &mut State, current: &State) -> bool {
    let is_lost = saved.is_of_other_cluster(current);
    let is_awaited = |node: &&Arc<Node>| node.status == NodeStatus::Ready && current.node(node.id).map_or(is_lost, |now| now.is_awaited());
    let awaited: Vec<_> = saved.nodes().filter(is_awaited).collect();
    if awaited.is_empty() {
        return false;
    }
    let describe = |node: &&Arc<Node>| Command::SetNodeStatus {
        node: node.id,
        status: NodeStatus::Ready,
        description: describe_awaited(current, node.id).into(),
        evaluations: Vec::new(),
        at: node.status_updated_at,
        event: None,
    };
    let mut commands: Vec<_> = awaited.iter().map(describe).collect();
    commands.push(Command::SetSuspectNodes { suspect: awaited.iter().map(|node| node.id).collect(), recovered: Vec::new() });
    for command in commands {
        saved.apply(saved.index() + 1, &Request { id: 0, command }).0.map(drop).or_log();
    }
    true
}

/// Encodes the state with an index that no node has seen. Nodes wait for a newer index than they know, and would miss changes otherwise.
pub(super) fn encode_after_gap(state: &State) -> Result<Vec<u8>, ServerError> {
    let mut state = state.without_cluster_data();
    end_operations(&mut state);
    let _ = state.apply(state.index() + LOST_INDEXES, &Request { id: 0, command: Command::Noop });
    snapshot::encode(&state).map_err(internal)
}

/// Makes the only surviving server skip the indexes that the lost ones may have used. Each node then gets all of its assignments again.
pub async fn skip_lost_indexes(raft: &Raft) -> Result<(), ServerError> {
    let bytes = encode_after_gap(&raft.store().load())?;
    let (pieces, restore) = restore_commands(random_u128(), &bytes);
    for command in pieces.into_iter().chain([restore]) {
        raft.propose(command).await?;
    }
    Ok(())
}

/// Makes the surviving server create no volume for a job until each node has returned: a node may have volumes that its state lacks.
/// `file` keeps the absent nodes across restarts. It is empty at first, and is removed in the end.
pub fn await_nodes(server: &Arc<Server>, file: PathBuf) {
    let Ok(mut stored) = fs::read_to_string(&file) else { return };
    let state = server.store().load();
    let nodes = state
        .nodes()
        .filter(|node| if stored.is_empty() { node.status != NodeStatus::Down } else { stored.contains(&node.id.to_string()) });
    server.with_heartbeats(|heartbeats| heartbeats.recovered(nodes.map(|node| node.id)));
    let server = Arc::downgrade(server);
    // The task ends with the last absent node, or with the server.
    task::detach(async move {
        while let Some(absent) = server.upgrade().as_deref().map(absent_nodes) {
            if absent.is_empty() {
                return fs::remove_file(file).or_log();
            }
            if absent != stored {
                atomic_file::write(&file, absent.as_bytes(), Mode::Private, Durability::Synced).or_log();
            }
            stored = absent;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
}

fn absent_nodes(server: &Server) -> String {
    let state = server.store().load();
    server.with_heartbeats(|heartbeats| {
        state.nodes().filter(|node| heartbeats.is_absent(node.id)).map(|node| node.id.to_string() + "\n").collect()
    })
}
