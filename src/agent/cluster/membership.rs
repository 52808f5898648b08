//! The servers' side of joining, renewing certificates and announcing addresses.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::addresses::Addresses;
use super::clone_check::CloneCheck;
use super::messages::{
    ADD_MEMBER, ANNOUNCE, Admission, Announcement, CHECK_BOOT, JOIN, JoinRequest, PeerStatus, REPORT_CLONE, RenewRequest,
};
use super::trust;
use pannier_auth::Secret;
use pannier_model::NodeStatus;
use pannier_model::boot::BootClaim;
use pannier_model::security::{Authority, ClusterSecurity, Digest, Identity, Joined, SecurityChange};
use pannier_raft::{MembershipError, Raft, ServerMember};
use pannier_rpc::{Caller, Channel, LinkError, RpcError};
use pannier_server::{Server, ServerError};
use pannier_state::Rejection;
use pannier_tls::seal::SealKey;
use pannier_tls::{TlsError, VALIDITY, is_issued_by, public_key_digest_of_request};
use pannier_util::clock::Timestamp;
use pannier_util::errors::OrLog as _;
use pannier_util::sync::lock;

const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Admits members and renews their certificates.
pub struct Membership {
    pub server: Arc<Server>,
    pub seal_key: Arc<SealKey>,
    /// The authority of the cluster that this server is about to create with others.
    pub new_authority: Option<Authority>,
    /// The addresses that servers announced.
    pub addresses: Arc<Addresses>,
    /// The servers that this one found while forming a cluster; see [`PeerStatus`].
    pub found: Mutex<Vec<u64>>,
}

impl Membership {
    /// Admits a machine with a valid token.
    pub async fn join(&self, caller: Caller, mut request: JoinRequest) -> Result<Admission, RpcError> {
        let is_forwarded = caller.identity.is_some_and(|identity| identity.is_server());
        if !is_forwarded {
            request.observed = Some(caller.address.ip().to_canonical());
        }
        if !self.server.raft().is_leader() {
            return self.leader(is_forwarded)?.call(JOIN, request, FORWARD_TIMEOUT).await;
        }
        let state = self.server.store().load();
        let key = public_key_digest_of_request(&request.request).map_err(bad_request)?;
        // A node with an expired certificate can learn of its revocation only here.
        if request.secret.is_empty() && !state.security().admits(&request.identity) {
            return Err(RpcError::revocation());
        }
        // A node whose certificate expired while it was away proves its identity with its key. Servers issue their own certificates.
        let is_known = !request.identity.is_server() && state.security().members.get(&request.identity).is_some_and(|row| row.key == key);
        if is_known && request.secret.is_empty() {
            return self.admission(request.identity, &request.request, &issued_for(&request));
        }
        let secret: Secret = request.secret.parse().map_err(|_| RpcError::Protocol("malformed secret".to_owned()))?;
        let (token, identity, at) = (request.token, request.identity, Timestamp::now());
        // Checked before it is proposed. Otherwise anyone could fill the log with invalid requests.
        let mut trial = (**state.security()).clone();
        trial.join(token, &secret.digest(), identity, key, at).map_err(|rejection| RpcError::Forbidden(rejection.to_string()))?;
        // The node in a server's own process has an identity without having joined. Nobody else may take it over while that node is alive.
        if let Some(node) = identity.node().filter(|_| !state.security().members.contains_key(&identity)) {
            if self.server.has_heard(node) {
                let problem = "a node with this id is alive: join again once it is down, or run `pannier node reset-identity`";
                return Err(RpcError::Forbidden(problem.to_owned()));
            }
            let ip_of = |address: &str| address.parse::<SocketAddr>().ok().map(|address| address.ip());
            let ip = state.node(node).and_then(|row| ip_of(&row.http_address));
            if ip.is_some() && self.server.raft().members().iter().any(|member| ip_of(&member.address) == ip) {
                let problem = "the node with this id is a server's: remove that from the group first, or run `pannier node reset-identity`";
                return Err(RpcError::Forbidden(problem.to_owned()));
            }
            if state.node(node).is_some_and(|row| row.status == NodeStatus::Ready) && !self.server.is_orphan(node) {
                return Err(RpcError::Failed("whether a node with this id is alive will be known in a moment".to_owned()));
            }
        }
        // The certificate is issued before the token's use is counted, so an invalid request costs no use. It is sent only afterwards.
        let addresses = issued_for(&request);
        let admission = self.admission(identity, &request.request, &addresses)?;
        let change = SecurityChange::Join { token, secret: secret.digest(), identity, key, at };
        self.server.change_security(change).await.map_err(|error| match error {
            ServerError::Rejected(Rejection::JoinRefused(rejection)) => RpcError::Forbidden(rejection.to_string()),
            ServerError::NoLeader => RpcError::NoLeader,
            other => RpcError::Failed(other.to_string()),
        })?;
        tracing::info!(%identity, "an agent has joined the cluster");
        Ok(Admission { seal_key: identity.is_server().then(|| self.seal_key.to_bytes()), ..admission })
    }

    /// Issues a new certificate for a member. Any server can do this.
    pub async fn renew(&self, caller: Caller, request: &RenewRequest) -> Result<Admission, RpcError> {
        let identity = caller.identity.ok_or_else(|| RpcError::Forbidden("only members renew".to_owned()))?;
        let mut addresses = request.addresses.clone();
        addresses.push(caller.address.ip().to_canonical());
        let admission = self.admission(identity, &request.request, &addresses)?;
        if !identity.is_server() && !self.security().members.contains_key(&identity) {
            let key = public_key_digest_of_request(&request.request).map_err(bad_request)?;
            // The next renewal tries again.
            self.add_member(identity, key, false).await.or_log();
        }
        Ok(admission)
    }

    /// Records the key of a node that a recovered state lacks. Only with that entry can it return after its certificate has expired.
    pub async fn add_member(&self, identity: Identity, key: Digest, is_forwarded: bool) -> Result<(), RpcError> {
        if !self.server.raft().is_leader() {
            return self.leader(is_forwarded)?.call(ADD_MEMBER, (identity, key), FORWARD_TIMEOUT).await;
        }
        let change = SecurityChange::AddMember(identity, Joined { key, at: Timestamp::now() });
        self.server.change_security(change).await.map(drop).map_err(|error| RpcError::Failed(error.to_string()))
    }

    /// Issues a new certificate for this server. If the other servers may no longer trust its certificate `refused`, another authority
    /// issues the new one.
    pub fn renew_own(&self, request: &RenewRequest, refused: Option<&Vec<u8>>) -> Result<Admission, RpcError> {
        let is_other = |authority: &Vec<u8>| refused.is_some_and(|refused| !is_issued_by(refused, authority));
        let authority = self.authorities().iter().position(is_other).unwrap_or(0);
        self.admission_by(authority, Identity::server(self.server.raft().id()), &request.request, &request.addresses)
    }

    /// Whether this server leads, or has recently heard from the leader.
    pub fn is_in_touch(&self) -> bool {
        self.server.raft().is_in_touch()
    }

    /// Records a server's address, and adds the server to the group if it is new.
    pub async fn announce(&self, caller: Caller, announcement: Announcement) -> Result<(), RpcError> {
        let raft = self.server.raft();
        self.addresses.note(announcement.id, &announcement.address);
        if !raft.is_leader() {
            let is_forwarded = caller.identity != Some(Identity::server(announcement.id));
            return self.leader(is_forwarded)?.call(ANNOUNCE, announcement, FORWARD_TIMEOUT).await;
        }
        // The server that forwarded the announcement may not know of the revocation yet.
        if !self.server.store().load().security().admits(&Identity::server(announcement.id)) {
            return Err(RpcError::revocation());
        }
        raft.add_server(announcement.id, announcement.address, announcement.name).await.map_err(|error| match error {
            MembershipError::NoLeader | MembershipError::Busy => RpcError::NoLeader,
            other => RpcError::Failed(other.to_string()),
        })
    }

    /// Whether a machine may run as the node that it claims to be.
    pub async fn check_boot(&self, caller: Identity, claim: BootClaim) -> Result<Result<(), LinkError>, RpcError> {
        match self.leader_for(caller, &claim)? {
            Some(leader) => leader.call(CHECK_BOOT, claim, FORWARD_TIMEOUT).await,
            None => Ok(self.server.check_boot(&claim)),
        }
    }

    pub async fn report_clone(&self, caller: Identity, claim: BootClaim) -> Result<(), RpcError> {
        if let Some(leader) = self.leader_for(caller, &claim)? {
            return leader.call(REPORT_CLONE, claim, FORWARD_TIMEOUT).await;
        }
        self.server.record_clone(claim);
        Ok(())
    }

    /// Where a claim is forwarded to; `None` on the leader. Other servers call the leader themselves, but a clone of this one may not.
    fn leader_for(&self, caller: Identity, claim: &BootClaim) -> Result<Option<Channel>, RpcError> {
        if !caller.is_server() && caller != claim.identity {
            return Err(RpcError::Forbidden(format!("{caller} may not speak for {}", claim.identity)));
        }
        let raft = self.server.raft();
        (!raft.is_leader()).then(|| self.leader(caller.is_server() && caller != Identity::server(raft.id()))).transpose()
    }

    /// This server's response to others that want to form a cluster with it.
    pub fn peer_status(&self) -> PeerStatus {
        let raft = self.server.raft();
        let found = lock(&self.found).clone();
        PeerStatus { id: raft.id(), is_member: !raft.members().is_empty(), found }
    }

    /// The cluster's security state. Before the cluster exists, the state with which it will be created.
    fn security(&self) -> Arc<ClusterSecurity> {
        let state = self.server.store().load();
        match &self.new_authority {
            Some(authority) if !state.security().is_initialized() => {
                Arc::new(ClusterSecurity { authorities: vec![authority.clone()], ..ClusterSecurity::default() })
            }
            _ => Arc::clone(state.security()),
        }
    }

    /// The RPC addresses of all servers.
    pub fn servers(&self) -> Vec<String> {
        self.server.raft().members().into_iter().map(|member| member.address).collect()
    }

    /// All trusted certificates; the issuing authority is first.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        trust::authorities(&self.security())
    }

    fn leader(&self, is_forwarded: bool) -> Result<Channel, RpcError> {
        let raft = self.server.raft();
        if is_forwarded {
            return Err(RpcError::NoLeader);
        }
        raft.leader().and_then(|(id, address)| raft.channel_to(id, &address)).ok_or(RpcError::NoLeader)
    }

    fn admission(&self, identity: Identity, request: &[u8], addresses: &[IpAddr]) -> Result<Admission, RpcError> {
        self.admission_by(0, identity, request, addresses)
    }

    /// `authority` is the position of the issuing authority among the trusted ones.
    fn admission_by(&self, authority: usize, identity: Identity, request: &[u8], addresses: &[IpAddr]) -> Result<Admission, RpcError> {
        let security = self.security();
        if !security.admits(&identity) {
            return Err(RpcError::revocation());
        }
        let authority = trust::authority(&security, authority, &self.seal_key).map_err(|error| RpcError::Failed(error.to_string()))?;
        let certificate = authority.issue(request, identity, addresses, VALIDITY, Timestamp::now()).map_err(bad_request)?;
        let (certificate, authorities) = (certificate.to_vec(), trust::authorities(&security));
        Ok(Admission { certificate, authorities, servers: self.servers(), seal_key: None })
    }
}

/// Announces this server's address whenever [`Raft::keep_announced`] asks for that.
pub async fn announce(
    raft: Raft,
    dial: impl Fn(&str) -> Channel,
    announcement: Announcement,
    servers: Vec<String>,
    addresses: Arc<Addresses>,
    clone_check: Option<Arc<CloneCheck>>,
) {
    let follow = |members: &[ServerMember]| addresses.follow(members.iter().map(|member| (member.id, member.address.clone())));
    let send = || async {
        let others = raft.members().into_iter().filter(|member| member.id != announcement.id);
        let known = others.map(|member| addresses.of(member.id, &member.address));
        for address in known.chain(servers.iter().cloned()) {
            let channel = dial(&address);
            let announced = async {
                if let Some(check) = &clone_check {
                    check.before_announcement(&channel, &announcement.address).await?;
                }
                channel.call::<_, ()>(ANNOUNCE, announcement.clone(), ANNOUNCE_TIMEOUT).await
            };
            match announced.await {
                Ok(()) => break,
                Err(error) => tracing::debug!(server = channel.address(), %error, "could not announce this server"),
            }
        }
    };
    raft.keep_announced(&announcement.address, follow, send).await;
}

/// The addresses in a certificate: those that the machine named, and the one that it connected from.
fn issued_for(request: &JoinRequest) -> Vec<IpAddr> {
    let mut addresses = request.addresses.clone();
    addresses.extend(request.observed);
    addresses.sort();
    addresses.dedup();
    addresses
}

fn bad_request(error: TlsError) -> RpcError {
    match error {
        TlsError::BadRequest(reason) => RpcError::Protocol(reason),
        other => RpcError::Failed(other.to_string()),
    }
}
