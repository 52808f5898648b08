//! The API's operations on cluster members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use crate::cluster::messages::REACHED;
use crate::cluster::rotation;
use pannier_api::audit::AuditFilter;
use pannier_api::handles::{ClusterHandle, ClusterHealth, NewJoinToken, PendingResult, SavedState, ServerError, ServerHealth};
use pannier_auth::{Secret, new_join_token};
use pannier_front::Auditor;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::security::{Identity, Role, SecurityChange};
use pannier_model::{NodeId, TokenId};
use pannier_raft::{MembershipError, ServerMember};
use pannier_server::{HealthReport, Server, request_id};
use pannier_tls::seal::SealKey;
use pannier_tls::{TlsContext, fingerprint};
use pannier_util::clock::Timestamp;
use pannier_util::task::detach;
use pannier_wire::types::audit::AuditPage;

/// The server that is asked waits for half a second itself.
const REACHED_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Changes the cluster through its [`Server`]. Requests are forwarded to the leader before they get here.
pub struct LocalCluster {
    pub server: Arc<Server>,
    /// The key that unseals the authority's key, and this server's own certificate. `None` on an agent without a cluster.
    pub trust: Option<(Arc<SealKey>, TlsContext)>,
    pub auditor: Arc<Auditor>,
}

impl LocalCluster {
    fn member(&self, named: &str) -> Result<ServerMember, ServerError> {
        let region = &self.server.config().region;
        let is_named = |member: &ServerMember| {
            member.name == named
                || format!("{}.{region}", member.name) == named
                || member.address == named
                || member.id.to_string() == named
        };
        let mut found = self.server.raft().members().into_iter().filter(is_named);
        let first = found.next().ok_or_else(|| ServerError::NotFound(format!("there is no server {named:?}").into()))?;
        match found.next() {
            None => Ok(first),
            Some(second) => Err(ServerError::Invalid(vec![format!("{named:?} is the name of {} and {}: use an id", first.id, second.id)])),
        }
    }

    /// Returns the id of a server when it is healthy. A transfer to a silent server would stop all writes until the next election.
    async fn await_named_successor(&self, named: &str) -> Result<u64, ServerError> {
        let ServerMember { id, name, .. } = self.member(named)?;
        let is_healthy = |report: &HealthReport| report.servers.iter().any(|server| server.progress.id == id && server.healthy);
        let report = self.server.await_health(is_healthy).await?;
        if !is_healthy(&report) {
            let problem = format!("server {name} is not healthy: see `pannier server members`, or name another server");
            return Err(ServerError::Invalid(vec![problem]));
        }
        Ok(id)
    }

    /// Waits for late servers that the quorum needs without the server `id`.
    async fn await_quorum_without(&self, id: u64) -> Result<(), ServerError> {
        let is_refused = || matches!(self.server.raft().may_remove(id), Err(MembershipError::Refused(_)));
        self.server.await_health(|_| !is_refused()).await.map(drop)
    }

    async fn await_any_successor(&self) -> Result<u64, ServerError> {
        let report = self.server.await_health(|report| report.successor().is_some()).await?;
        let none = || ServerError::Invalid(vec!["there is no other server that could lead: see `pannier server members`".to_owned()]);
        report.successor().map(|server| server.id).ok_or_else(none)
    }
}

impl ClusterHandle for LocalCluster {
    fn create_join_token(&self, role: Role, ttl: Duration, uses: u32) -> PendingResult<'_, NewJoinToken> {
        async move {
            let state = self.server.store().load();
            let Some(authority) = state.security().authorities.first() else {
                let problem = "this agent runs alone: start it with -bootstrap to let others join".to_owned();
                return Err(ServerError::Invalid(vec![problem]));
            };
            let (token, text) = new_join_token(role, ttl, uses, fingerprint(&authority.certificate), Timestamp::now());
            self.server.change_security(SecurityChange::AddJoinToken(token.clone())).await?;
            // This request may be a retry whose first attempt created the token. Its response was lost, and the secret with it.
            if !self.server.store().load().security().join_tokens.contains_key(&token.id) {
                return Err(ServerError::Internal("the answer with the token was lost: ask for another one".to_owned()));
            }
            Ok(NewJoinToken { token, text: text.reveal() })
        }
        .boxed()
    }

    fn revoke_join_token(&self, id: u128) -> PendingResult<'_, ()> {
        async move { self.server.change_security(SecurityChange::RevokeJoinToken(id)).await.map(drop) }.boxed()
    }

    fn force_leave(&self, member: String) -> PendingResult<'_, ()> {
        async move {
            if let Ok(node) = member.parse::<NodeId>() {
                return self.server.change_security(SecurityChange::Revoke(Identity::client(node))).await.map(drop);
            }
            // A dead server that was removed earlier must not come back either, so it can be revoked by its id.
            let id = match (self.member(&member), member.parse()) {
                (Ok(server), _) => server.id,
                (Err(_), Ok(id)) => id,
                (Err(ServerError::NotFound(problem)), _) => {
                    return Err(ServerError::NotFound(format!("{problem}; if it was removed already, use its id").into()));
                }
                (Err(error), _) => return Err(error),
            };
            if id == self.server.raft().id() {
                return Err(ServerError::Invalid(vec!["it is the leader: transfer the leadership first".to_owned()]));
            }
            self.await_quorum_without(id).await?;
            if let Err(error @ MembershipError::Refused(_)) = self.server.raft().may_remove(id) {
                return Err(membership_error(error));
            }
            // Revoked first: if the removal below fails, the whole request can be repeated.
            self.server.change_security(SecurityChange::Revoke(Identity::server(id))).await?;
            match self.server.raft().remove_server(id).await {
                Ok(()) | Err(MembershipError::Unknown(_)) => Ok(()),
                Err(error) => Err(membership_error(error)),
            }
        }
        .boxed()
    }

    fn remove_peer(&self, server: String) -> PendingResult<'_, ()> {
        async move {
            let server = self.member(&server)?;
            self.await_quorum_without(server.id).await?;
            self.server.raft().remove_server(server.id).await.map_err(membership_error)
        }
        .boxed()
    }

    fn transfer_leadership(&self, server: Option<String>) -> PendingResult<'_, ()> {
        async move {
            let to = match server {
                Some(named) => self.await_named_successor(&named).await?,
                None => self.await_any_successor().await?,
            };
            self.server.raft().transfer_leadership(to).await.map_err(membership_error)
        }
        .boxed()
    }

    fn rotate_authority(&self, force: bool) -> PendingResult<'_, &'static str> {
        async move {
            let alone = || ServerError::Invalid(vec!["this agent runs alone and has no authority".to_owned()]);
            let (seal_key, tls) = self.trust.as_ref().ok_or_else(alone)?;
            // The state would skip the next step, but the response would name it.
            if self.server.written_before().is_some() {
                return Err(ServerError::Internal(
                    "the step was taken, but its response was lost: repeat the command for the next".to_owned(),
                ));
            }
            let state = self.server.store().load();
            let next = rotation::next(state.security(), seal_key, &tls.credentials().certificate, Timestamp::now(), force);
            let (change, step) = next.map_err(|error| ServerError::Invalid(vec![error.to_string()]))?;
            self.server.change_security(change).await?;
            tracing::info!(step, "the certificate authority is being replaced");
            Ok(step)
        }
        .boxed()
    }

    fn rotate_operator_token(&self) -> PendingResult<'_, String> {
        async move {
            if self.trust.is_none() {
                return Err(ServerError::Invalid(vec!["this agent runs alone and has no token".to_owned()]));
            }
            let token = Secret::generate();
            self.server.change_security(SecurityChange::SetOperatorToken(token.digest())).await?;
            tracing::info!("the operator's token was replaced");
            // A request that is sent again is applied once, with the secret of the first attempt.
            if self.server.store().load().security().operator_token != token.digest() {
                return Err(ServerError::Internal(
                    "the operator's token was replaced, but the response with the new one was lost: repeat the command as root on a server"
                        .to_owned(),
                ));
            }
            Ok(token.reveal())
        }
        .boxed()
    }

    fn revoke_api_token(&self, id: TokenId) -> PendingResult<'_, ()> {
        async move { self.server.change_security(SecurityChange::RevokeApiToken(id)).await.map(drop) }.boxed()
    }

    fn builds(&self) -> BoxFuture<'_, BTreeMap<String, String>> {
        async move { self.server.raft().builds().await.into_iter().map(|(id, build)| (id.to_string(), build)).collect() }.boxed()
    }

    fn reached_by(&self, server: String) -> BoxFuture<'_, Vec<String>> {
        async move {
            let channel = self.member(&server).ok().and_then(|member| self.server.raft().channel_to(member.id, &member.address));
            let Some(channel) = channel else { return Vec::new() };
            // Earlier releases do not know the question.
            let ids: Vec<u64> = channel.call(REACHED, (), REACHED_TIMEOUT).await.unwrap_or_default();
            ids.iter().map(u64::to_string).collect()
        }
        .boxed()
    }

    fn audit_records(&self, filter: AuditFilter) -> PendingResult<'_, AuditPage> {
        async move { Ok(self.auditor.search(&filter).await) }.boxed()
    }

    fn health(&self) -> Result<ClusterHealth, ServerError> {
        let report = self.server.health()?;
        let (own_id, own_name) = (self.server.raft().status().id, &self.server.config().name);
        let servers = report.servers.into_iter().map(|server| ServerHealth {
            id: server.progress.id.to_string(),
            // The name of this server in the membership may be from before its last start.
            name: if server.progress.id == own_id { own_name.to_string() } else { server.progress.name },
            address: server.progress.address,
            alive: server.alive,
            healthy: server.healthy,
            leader: server.progress.leader,
            voter: server.progress.voter,
            last_contact: server.progress.silence,
            last_term: server.progress.last_term,
            last_index: server.progress.last_index,
            stable_since: server.since,
        });
        Ok(ClusterHealth { failure_tolerance: report.failure_tolerance, servers: servers.collect() })
    }

    fn set_autopilot_config(&self, config: AutopilotConfig, check_index: Option<u64>) -> PendingResult<'_, u64> {
        async move { self.server.set_autopilot_config(config, check_index).await }.boxed()
    }

    fn save_state(&self, stale: bool) -> PendingResult<'_, SavedState> {
        async move {
            let saved = self.server.save_state(stale).await?;
            Ok(SavedState { bytes: saved.bytes, index: saved.index, term: saved.term })
        }
        .boxed()
    }

    fn restore_state(&self, bytes: Vec<u8>) -> PendingResult<'_, u64> {
        // The restore continues if the client disconnects. Otherwise an incomplete one would stay in every server's memory.
        let server = Arc::clone(&self.server);
        let restoring = detach(request_id::carried(async move { server.restore_state(bytes).await }));
        async move { restoring.await.map_err(|error| ServerError::Internal(error.to_string()))? }.boxed()
    }
}

fn membership_error(error: MembershipError) -> ServerError {
    match error {
        MembershipError::NoLeader => ServerError::NoLeader,
        MembershipError::Unknown(_) => ServerError::NotFound(error.to_string().into()),
        MembershipError::Busy | MembershipError::Refused(_) => ServerError::Invalid(vec![error.to_string()]),
    }
}
