//! The members and tokens of a cluster whose only real server is [`FakeServer`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};

use super::server::{FakeServer, at_once};
use crate::handles::{ClusterHandle, ClusterHealth, NewJoinToken, PendingResult, SavedState, ServerError, ServerHealth};
use pannier_model::TokenId;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::security::{JoinToken, Role, SecurityChange};
use pannier_state::{Command, Rejection};
use pannier_util::clock::Timestamp;

impl ClusterHandle for FakeServer {
    fn create_join_token(&self, role: Role, ttl: Duration, uses: u32) -> PendingResult<'_, NewJoinToken> {
        let created_at = Timestamp(0);
        let token = JoinToken { id: 5, role, secret: [0; 32], created_at, expires_at: created_at + ttl, uses_left: uses };
        at_once(Ok(NewJoinToken { token, text: "the token".to_owned() }))
    }

    fn revoke_join_token(&self, id: u128) -> PendingResult<'_, ()> {
        at_once(if id == 5 { Ok(()) } else { Err(ServerError::Rejected(Rejection::JoinTokenNotFound)) })
    }

    fn force_leave(&self, member: String) -> PendingResult<'_, ()> {
        at_once(Err(ServerError::NotFound(format!("there is no server {member:?}").into())))
    }

    fn remove_peer(&self, server: String) -> PendingResult<'_, ()> {
        at_once(Err(ServerError::NotFound(format!("there is no server {server:?}").into())))
    }

    fn transfer_leadership(&self, _: Option<String>) -> PendingResult<'_, ()> {
        at_once(Ok(()))
    }

    fn rotate_authority(&self, force: bool) -> PendingResult<'_, &'static str> {
        at_once(if force { Ok("trusted") } else { Err(ServerError::Invalid(vec!["go on in 9 s".to_owned()])) })
    }

    fn rotate_operator_token(&self) -> PendingResult<'_, String> {
        at_once(Ok("another".to_owned()))
    }

    fn revoke_api_token(&self, id: TokenId) -> PendingResult<'_, ()> {
        at_once(self.apply(Command::ChangeSecurity { change: SecurityChange::RevokeApiToken(id) }).map(drop))
    }

    fn builds(&self) -> BoxFuture<'_, BTreeMap<String, String>> {
        async { BTreeMap::from([("1".to_owned(), "0.1.0".to_owned())]) }.boxed()
    }

    fn health(&self) -> Result<ClusterHealth, ServerError> {
        let server = |id: &str, healthy| ServerHealth {
            id: id.to_owned(),
            name: format!("s{id}"),
            address: "10.0.0.1:4647".to_owned(),
            alive: true,
            healthy,
            leader: healthy,
            voter: true,
            last_contact: Some(Duration::from_millis(31)),
            last_term: 2,
            last_index: 9,
            stable_since: Timestamp(0),
        };
        Ok(ClusterHealth { failure_tolerance: 0, servers: vec![server("1", true), server("2", self.has_leader())] })
    }

    fn set_autopilot_config(&self, config: AutopilotConfig, check_index: Option<u64>) -> PendingResult<'_, u64> {
        at_once(self.apply(Command::SetAutopilotConfig { config, check_index }))
    }

    fn save_state(&self, _stale: bool) -> PendingResult<'_, SavedState> {
        let state = self.store.load();
        let bytes = pannier_state::snapshot::encode(&state).unwrap();
        at_once(Ok(SavedState { bytes, index: state.index(), term: 1 }))
    }

    fn restore_state(&self, bytes: Vec<u8>) -> PendingResult<'_, u64> {
        let digest = sha2::Digest::finalize(sha2::Digest::chain_update(<sha2::Sha256 as sha2::Digest>::new(), &bytes)).into();
        at_once(
            self.apply(Command::StageRestore { restore: 1, part: 0, bytes: Arc::new(bytes) })
                .and_then(|_| self.apply(Command::Restore { restore: 1, digest })),
        )
    }
}
