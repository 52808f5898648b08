//! Saves the whole state and restores it.

use std::sync::Arc;

use sha2::Digest as _;

use super::volumes::backups::{keep_backup_lists, pause_backups};
use super::volumes::interrupted::end_operations;
use super::{Server, ServerError, cluster_network, ingress, recovery, request_id};
use pannier_raft::Consistency;
use pannier_state::{Command, snapshot};
use pannier_util::blocking;
use pannier_util::random::random_u128;

/// A restore is written to the log in pieces of this size.
const PIECE: usize = 1 << 20;

/// An encoded state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedState {
    pub bytes: Vec<u8>,
    /// Index and term of the last entry in it.
    pub index: u64,
    pub term: u64,
}

impl Server {
    /// Encodes everything that was acknowledged before the call, except the tokens, members and authorities of the running cluster. With
    /// `stale`, encodes what this server has.
    pub async fn save_state(&self, stale: bool) -> Result<SavedState, ServerError> {
        if !stale {
            self.raft().read_barrier(Consistency::Lease).await?;
        }
        let state = self.store().load();
        let term = self.raft().status().term;
        let index = state.index();
        let encoded = blocking::run(move || snapshot::encode(&state.for_backup()));
        let bytes = encoded.await.map_err(internal)?.map_err(internal)?;
        Ok(SavedState { bytes, index, term })
    }

    /// Replaces the state on every server with one that [`Self::save_state`] returned. Returns the index of the change. Changes nothing if
    /// the bytes are not a valid state.
    pub async fn restore_state(&self, bytes: Vec<u8>) -> Result<u64, ServerError> {
        let invalid = |error| ServerError::Invalid(vec![format!("the snapshot cannot be restored: {error}")]);
        let decoded = blocking::run(move || snapshot::decode(&bytes).map(|saved| (Box::new(saved), bytes)));
        let (mut saved, bytes) = decoded.await.map_err(internal)?.map_err(invalid)?;
        let current = self.store().load();
        let is_own = !saved.is_of_other_cluster(&current);
        let has_new_records = self.keep_alert_records(&mut saved, &current);
        let prepared = blocking::run(move || {
            let mut saved = *saved;
            let keeps_addresses = is_own && ingress::keep_addresses(&mut saved, &current);
            let keeps_backups = is_own && keep_backup_lists(&mut saved, &current);
            let awaits_nodes = recovery::mark_awaited_nodes(&mut saved, &current);
            let keeps_sites = recovery::keep_sites(&mut saved, &current);
            let ends_operations = end_operations(&mut saved);
            let pauses_backups = pause_backups(&mut saved, &current, is_own);
            let is_changed =
                ends_operations || pauses_backups || keeps_sites || keeps_addresses || keeps_backups || awaits_nodes || has_new_records;
            let bytes = if is_changed { snapshot::encode(&saved).map_err(internal)? } else { bytes };
            let lost = (!is_own).then(|| ingress::with_paused_addresses(saved));
            let bytes = lost.as_ref().map_or(Ok(bytes), recovery::encode_after_gap)?;
            let members = lost.as_ref().map(cluster_network::recovered_members).unwrap_or_default();
            Ok::<_, ServerError>((snapshot::level_of(&bytes).map_err(invalid)?, bytes, members))
        });
        let (level, bytes, members) = prepared.await.map_err(internal)??;
        self.raft().all_understand(level).await?;
        // If the client repeats the request to a new leader, the restore continues with the same pieces.
        let (pieces, restore) = restore_commands(request_id::next_proposal().unwrap_or_else(random_u128), &bytes);
        for piece in pieces {
            self.propose(piece).await?;
        }
        let _restoring = self.restoring.lock().await;
        let index = self.propose(restore).await?.index;
        Box::pin(self.restore_network_members(members)).await?;
        tracing::warn!(index, "the state was replaced by a snapshot that an operator restored");
        if let Err(error) = Box::pin(self.skip_missed_state_backup(!is_own)).await {
            tracing::warn!(%error, "the restored state may be backed up before its next scheduled time");
        }
        Ok(index)
    }
}

/// The commands that stage an encoded state, and the one that then restores it.
pub(super) fn restore_commands(restore: u128, bytes: &[u8]) -> (Vec<Command>, Command) {
    let pieces =
        (0..).zip(bytes.chunks(PIECE)).map(|(part, piece)| Command::StageRestore { restore, part, bytes: Arc::new(piece.to_vec()) });
    (pieces.collect(), Command::Restore { restore, digest: sha2::Sha256::digest(bytes).into() })
}

pub(super) fn internal(error: impl std::fmt::Display) -> ServerError {
    ServerError::Internal(error.to_string())
}
