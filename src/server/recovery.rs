//! Continues a cluster whose servers were lost from a state that may be older than what its nodes have seen.

use super::snapshots::{internal, restore_commands};
use super::volumes::interrupted::end_operations;
use super::{Server, ServerError, root_keys};
use pannier_model::NodeStatus;
use pannier_raft::Raft;
use pannier_state::command::Request;
use pannier_state::{Command, State, snapshot};
use pannier_tls::seal::SealKey;
use pannier_util::random::random_u128;

/// More entries than the lost servers can plausibly have written after the recovered state.
const LOST_INDEXES: u64 = 10_000_000;

/// Whether `saved` is the state of another cluster. A cluster creates its first signing key at its start.
pub(super) fn is_of_other_cluster(saved: &State, current: &State) -> bool {
    saved.signing_keys().all(|key| current.signing_keys().all(|own| own.id != key.id))
}

/// Whether `key` is the sealing key of the cluster that has saved this state.
pub fn opens_variables(key: &SealKey, saved: &[u8]) -> Result<bool, ServerError> {
    let state = snapshot::decode(saved).map_err(|error| ServerError::Invalid(vec![format!("the state cannot be read: {error}")]))?;
    Ok(state.root_keys().next_back().is_none_or(|row| root_keys::open(key, row).is_ok()))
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
pub fn await_nodes(server: &Server) {
    let state = server.store().load();
    let nodes = state.nodes().filter(|node| node.status != NodeStatus::Down).map(|node| node.id);
    server.with_heartbeats(|heartbeats| heartbeats.recovered(nodes));
}
