//! Operations on the members of the cluster, its tokens and its whole state.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::ServerError;
use super::server::{PendingResult, refuse};
use crate::audit::AuditFilter;
use pannier_model::TokenId;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::security::{JoinToken, Role};
use pannier_util::clock::Timestamp;
use pannier_wire::types::audit::AuditPage;

/// The cluster as an operator changes it. An agent without a server refuses all of these operations.
#[expect(unused_variables, reason = "the defaults refuse every request")]
pub trait ClusterHandle: Send + Sync + 'static {
    /// Creates a token with which `uses` machines can join within `ttl`.
    fn create_join_token(&self, role: Role, ttl: Duration, uses: u32) -> PendingResult<'_, NewJoinToken> {
        refuse()
    }

    fn revoke_join_token(&self, id: u128) -> PendingResult<'_, ()> {
        refuse()
    }

    /// Removes a server (name, id or address) or a node (id) from the cluster, and revokes its certificate.
    fn force_leave(&self, member: String) -> PendingResult<'_, ()> {
        refuse()
    }

    /// Removes a server (id or address) from the Raft group. Its certificate stays valid.
    fn remove_peer(&self, server: String) -> PendingResult<'_, ()> {
        refuse()
    }

    /// Makes another voter the leader: the one with this id or address, or any.
    fn transfer_leadership(&self, server: Option<String>) -> PendingResult<'_, ()> {
        refuse()
    }

    /// Performs the next step of replacing the certificate authority, and returns its name. Without `force`, it is refused until all
    /// members have had time to learn of the previous step.
    fn rotate_authority(&self, force: bool) -> PendingResult<'_, &'static str> {
        refuse()
    }

    /// Replaces the operator's token, and returns the new one.
    fn rotate_operator_token(&self) -> PendingResult<'_, String> {
        refuse()
    }

    fn revoke_api_token(&self, id: TokenId) -> PendingResult<'_, ()> {
        refuse()
    }

    /// The releases of the servers by id, without servers that do not respond.
    fn builds(&self) -> BoxFuture<'_, BTreeMap<String, String>> {
        async { BTreeMap::new() }.boxed()
    }

    /// The ids of the servers that answer another server. Empty if that one cannot be asked.
    fn reached_by(&self, _server: String) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async { Vec::new() })
    }

    /// One page of the audit logs of all servers.
    fn audit_records(&self, filter: AuditFilter) -> PendingResult<'_, AuditPage> {
        async { Ok(AuditPage::default()) }.boxed()
    }

    /// The health of the servers. Only the leader knows it.
    fn health(&self) -> Result<ClusterHealth, ServerError> {
        Err(ServerError::NoLeader)
    }

    /// Returns the index of the change. With `check_index`, only if it is the settings' modify index.
    fn set_autopilot_config(&self, config: AutopilotConfig, check_index: Option<u64>) -> PendingResult<'_, u64> {
        refuse()
    }

    /// Encodes the state. It contains all writes that were acknowledged before the call; with `stale`, only those that this server has.
    fn save_state(&self, stale: bool) -> PendingResult<'_, SavedState> {
        refuse()
    }

    /// Replaces the state with one from [`Self::save_state`]. Invalid bytes change nothing.
    fn restore_state(&self, bytes: Vec<u8>) -> PendingResult<'_, u64> {
        refuse()
    }
}

/// The health of the servers, according to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterHealth {
    pub failure_tolerance: u32,
    /// Sorted by id.
    pub servers: Vec<ServerHealth>,
}

/// One server's health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHealth {
    pub id: String,
    pub name: String,
    /// `host:port` of its RPC.
    pub address: String,
    pub alive: bool,
    pub healthy: bool,
    pub leader: bool,
    pub voter: bool,
    /// Time since the leader's last contact; `None` if there was none.
    pub last_contact: Option<Duration>,
    pub last_term: u64,
    pub last_index: u64,
    pub stable_since: Timestamp,
}

/// An encoded state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedState {
    pub bytes: Vec<u8>,
    /// Index of the last log entry in the state.
    pub index: u64,
    pub term: u64,
}

/// A new join token with its text, which is shown only once.
#[derive(Clone)]
pub struct NewJoinToken {
    pub token: JoinToken,
    pub text: String,
}
