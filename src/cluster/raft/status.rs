//! Consensus status for operators.

use super::types::TypeConfig;

/// The view of one server. Indexes are 0 while the log is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// This server's id in the group.
    pub id: u64,
    /// The leader's id, as far as this server knows.
    pub leader: Option<u64>,
    pub term: u64,
    pub last_log: u64,
    pub committed: u64,
    pub applied: u64,
    /// Last index covered by the newest snapshot.
    pub snapshot: u64,
}

impl RaftStatus {
    pub(super) fn new(metrics: &openraft::RaftMetrics<TypeConfig>) -> Self {
        Self {
            id: metrics.id,
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log: metrics.last_log_index.unwrap_or(0),
            committed: metrics.local_committed.map_or(0, |id| id.index),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            snapshot: metrics.snapshot.map_or(0, |id| id.index),
        }
    }
}
