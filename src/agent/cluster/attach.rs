//! Background tasks of a member: a node keeps a tunnel to a server and its list of servers; every member renews its certificate.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::join::renew_expired;
use super::membership::Membership;
use super::messages::{AUTHORITIES, AWAIT_AUTHORITIES, AWAIT_SERVERS, Admission, RENEW, RenewRequest, SERVERS};
use super::revocation::Revocation;
use super::trust::TrustDirectory;
use crate::AgentError;
use crate::clock::{ClockMonitor, ClockStatus};
use pannier_front::Front;
use pannier_model::NodeId;
use pannier_rpc::{RemoteLink, RpcError};
use pannier_tls::{NewKey, TlsContext, is_issued_by};
use pannier_util::backoff::{Backoff, with_jitter};
use pannier_util::clock::Timestamp;
use pannier_util::errors::root_cause;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a node asks for the list of servers.
const REFRESH: Duration = Duration::from_secs(30);

/// How often the certificate's age and the trusted authorities are checked. A failed renewal is retried at this interval, for half of the
/// certificate's validity.
const RENEWAL_TICK: Duration = Duration::from_secs(30);

/// The interval of these checks while an invalid certificate or a wrong clock keeps this agent out of the cluster.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps a tunnel to the current server open. Never returns.
pub async fn keep_attached(link: Arc<RemoteLink>, front: Arc<Front>, node_of_server: Option<NodeId>) {
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));
    loop {
        let channel = link.channel();
        // A server that hangs may keep its connections open.
        let opened = tokio::time::timeout(CALL_TIMEOUT, channel.tunnel(node_of_server)).await;
        match opened.unwrap_or_else(|_| Err(RpcError::Timeout(channel.address().to_owned()))) {
            Ok(stream) => {
                tracing::debug!(server = channel.address(), "attached");
                backoff.reset();
                let front = Arc::clone(&front);
                let service = service_fn(move |request: hyper::Request<Incoming>| {
                    let front = Arc::clone(&front);
                    async move { Ok::<_, Infallible>(front.serve_tunnel(request).await) }
                });
                let reason = tokio::select! {
                    ended = pannier_rpc::serve_tunnel(stream, service) => match ended {
                        Ok(()) => "the server has closed it".to_owned(),
                        Err(error) => root_cause(&error),
                    },
                    () = link.left(&channel) => "the node has changed to another server".to_owned(),
                };
                tracing::info!(server = channel.address(), reason, "the tunnel for commands and logs has ended");
            }
            Err(error) => {
                tracing::debug!(server = channel.address(), %error, "cannot attach, will try again");
                link.move_on(&channel);
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Keeps the list of servers current, in memory and for the next start. The configured addresses stay in the list: a host name may resolve
/// to other servers later. So does the address that has answered, because a server behind NAT may advertise another one.
pub async fn keep_servers(link: Arc<RemoteLink>, configured: Vec<String>, remember: impl Fn(&[String]) + Send + 'static) {
    let mut known = Vec::new();
    let mut remembered = Vec::new();
    loop {
        let channel = link.channel();
        let asked: Result<Vec<String>, RpcError> = channel.call(SERVERS, (), CALL_TIMEOUT).await;
        if let Ok(servers) = asked
            && !servers.is_empty()
        {
            let mut addresses = servers.clone();
            if !addresses.iter().any(|address| address == channel.address()) {
                addresses.push(channel.address().to_owned());
            }
            if addresses != remembered {
                remember(&addresses);
                let others = configured.iter().filter(|address| !addresses.contains(address));
                link.set_servers(addresses.iter().chain(others).cloned().collect());
                remembered = addresses;
            }
            known = servers;
        }
        drop(channel);
        tokio::time::sleep(with_jitter(REFRESH)).await;
        if link.is_metered() {
            await_change(&link, AWAIT_SERVERS, known.clone()).await;
        }
    }
}

/// Waits until the server has something else than `known`, so that a metered link carries no repeated questions. It returns early after
/// any failure, and with a server of an earlier release.
async fn await_change<Q: Serialize + DeserializeOwned>(link: &RemoteLink, path: &str, known: Q) {
    let channel = link.channel();
    tokio::select! {
        _ = channel.call::<Q, ()>(path, known, link.poll_timeout()) => {}
        () = link.left(&channel) => {}
    }
}

/// Who issues new certificates for this agent.
pub enum Issuer {
    /// This agent is a server and issues its own.
    Own(Arc<Membership>),
    Servers(Arc<RemoteLink>),
}

impl Issuer {
    /// The RPC addresses of the servers with which this agent compares its clock.
    fn other_servers(&self) -> Vec<String> {
        match self {
            Self::Own(membership) => {
                let raft = membership.server.raft();
                raft.members().into_iter().filter(|member| member.id != raft.id()).map(|member| member.address).collect()
            }
            Self::Servers(link) => vec![link.channel().address().to_owned()],
        }
    }
}

/// Renews the certificate after half of its validity, and whenever the trusted authorities changed. New connections use the new
/// certificate. A certificate that was issued under a wrong clock is replaced when the clock is set.
pub async fn keep_certificate(
    tls: TlsContext,
    trust: TrustDirectory,
    issuer: Issuer,
    addresses: Vec<IpAddr>,
    revocation: Option<Arc<Revocation>>,
) {
    let mut was_out_of_touch = false;
    let mut clock = ClockMonitor::new();
    loop {
        let known = tls.credentials();
        let (current, is_in_touch) = match &issuer {
            Issuer::Own(membership) => (membership.authorities(), membership.is_in_touch()),
            Issuer::Servers(link) => match link.channel().call::<_, Vec<Vec<u8>>>(AUTHORITIES, (), CALL_TIMEOUT).await {
                Ok(authorities) => (authorities, true),
                Err(_) => (known.authorities.clone(), false),
            },
        };
        let issuing = current.first().filter(|_| is_in_touch);
        // A server that has just joined does not have the list yet.
        let authorities_changed = !current.is_empty()
            && (current != known.authorities || issuing.is_some_and(|issuing| !is_issued_by(&known.certificate, issuing)));
        // The authority may have been replaced while this agent was disconnected. In that case no member trusts its certificate.
        let may_be_left_behind = !is_in_touch && was_out_of_touch && known.authorities.len() > 1;
        let own = tls.own();
        let clock_status = clock.check(&issuer.other_servers(), is_in_touch, own.not_before).await;
        let is_due = !(own.not_before..own.renew_at()).contains(&Timestamp::now());
        let reached_by = pannier_tls::addresses(&tls.credentials().certificate);
        let has_moved = addresses.iter().any(|address| !reached_by.contains(address));
        // Directly after its start an agent has not heard from any server yet.
        let mut is_recovering = !is_in_touch && (!was_out_of_touch || clock_status == ClockStatus::Wrong);
        was_out_of_touch = !is_in_touch;
        if authorities_changed || is_due || has_moved || may_be_left_behind {
            let renewed = renew(&tls, &trust, &issuer, &addresses, is_in_touch, may_be_left_behind).await;
            if let (Err(AgentError::Revoked), Some(revocation)) = (&renewed, &revocation) {
                revocation.refused_renewal.notify_one();
            }
            let is_valid = (own.not_before..own.not_after).contains(&Timestamp::now());
            is_recovering |= renewed.is_err() && !is_valid;
            match (renewed, clock_status) {
                (Ok(()), _) => tracing::info!("certificate renewed"),
                // The log already names the cause.
                (Err(error), ClockStatus::Wrong) => tracing::debug!(%error, "the certificate could not be renewed yet"),
                (Err(error), ClockStatus::Right) if !is_valid => {
                    tracing::warn!(%error, "this node's certificate has expired; if it is refused a new one, it needs a join token");
                }
                (Err(error), _) => tracing::warn!(%error, "the certificate could not be renewed yet"),
            }
        }
        let pause = if is_recovering { RECOVERY_INTERVAL } else { RENEWAL_TICK };
        tokio::time::sleep(with_jitter(pause)).await;
        if let Issuer::Servers(link) = &issuer
            && link.is_metered()
            && is_in_touch
            && !authorities_changed
            && !is_due
        {
            await_change(link, AWAIT_AUTHORITIES, current).await;
        }
    }
}

async fn renew(
    tls: &TlsContext,
    trust: &TrustDirectory,
    issuer: &Issuer,
    addresses: &[IpAddr],
    is_in_touch: bool,
    may_be_left_behind: bool,
) -> Result<(), AgentError> {
    let key = NewKey::of(&tls.credentials())?;
    let request = RenewRequest { request: key.request.clone(), addresses: addresses.to_vec() };
    let admission: Result<Admission, RpcError> = match issuer {
        Issuer::Own(membership) => membership.renew_own(&request, may_be_left_behind.then_some(&tls.credentials().certificate)),
        // The servers may reject the certificate: it has expired, is not valid yet, or has an old issuer. The node therefore connects like
        // a machine that joins.
        Issuer::Servers(link) if !is_in_touch => {
            let server = link.channel();
            renew_expired(tls, request.request, server.address()).await.inspect_err(|_| link.move_on(&server))
        }
        Issuer::Servers(link) => link.channel().call(RENEW, request, CALL_TIMEOUT).await,
    };
    if matches!(issuer, Issuer::Servers(_)) && admission.as_ref().is_err_and(RpcError::is_revocation) {
        return Err(AgentError::Revoked);
    }
    let admission = admission.map_err(|error| AgentError::System(error.to_string()))?;
    let credentials = key.certified(admission.certificate, admission.authorities);
    tls.replace(credentials.clone())?;
    Ok(trust.save(&credentials)?)
}
