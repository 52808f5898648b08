//! The joining machine's side: it checks the authority's fingerprint, sends the token, and receives a certificate.

use std::net::IpAddr;
use std::time::Duration;

use super::messages::{Admission, JOIN, JoinRequest};
use super::trust::TrustDirectory;
use crate::{AgentError, clock};
use pannier_auth::JoinTokenText;
use pannier_model::security::{Identity, Role};
use pannier_rpc::{Channel, RpcError};
use pannier_tls::seal::SealKey;
use pannier_tls::{Credentials, NewKey, TlsContext, fingerprint, pinned_client_config};
use pannier_util::backoff::Backoff;
use pannier_util::clock::Timestamp;

pub const TIMEOUT: Duration = Duration::from_secs(15);

/// First and longest pause between attempts. Servers may start later than this machine.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));

/// Asks a server for a new certificate when the servers do not accept the old one. The cluster recognizes the node by its key.
pub async fn renew_expired(tls: &TlsContext, request: Vec<u8>, server: &str) -> Result<Admission, RpcError> {
    let request =
        JoinRequest { token: 0, secret: String::new(), identity: tls.own().identity, request, addresses: Vec::new(), observed: None };
    let mut response = Err(RpcError::Unreachable(server.to_owned()));
    // During a rotation there are two authorities, and either may have issued the server's certificate.
    for authority in &tls.credentials().authorities {
        let pinned = pinned_client_config(fingerprint(authority)).map_err(|error| RpcError::Failed(error.to_string()))?;
        let channel = Channel::anonymous(server, pinned);
        response = channel.call(JOIN, request.clone(), TIMEOUT).await;
        if !matches!(response, Err(RpcError::Unreachable(_))) {
            break;
        }
    }
    response
}

/// Whether the token is still valid and belongs to an authority that is not among the trusted ones in `credentials`.
pub fn names_another_authority(token: &JoinTokenText, credentials: &Credentials) -> bool {
    let is_known = credentials.authorities.iter().any(|authority| fingerprint(authority) == token.authority);
    !is_known && token.expires > Timestamp::now().seconds()
}

/// Deletes the installed token of a member. A token of another authority stays, because the machine has yet to join with it.
pub fn discard_token(token: Option<&JoinTokenText>, credentials: &Credentials) {
    if let Some(token) = token.filter(|token| !names_another_authority(token, credentials)) {
        crate::storage::installed_token::delete(token);
    }
}

/// Asks the servers in turn until one admits or refuses this machine. The new credentials are on disk when this returns.
///
/// # Errors
/// The token is refused or invalid. Unreachable servers are not an error: this retries forever.
pub async fn join(
    trust: &TrustDirectory,
    token: &JoinTokenText,
    identity: Identity,
    servers: &[String],
    own_addresses: Vec<IpAddr>,
    expired: Option<&Credentials>,
) -> Result<(Credentials, Vec<String>), AgentError> {
    if token.role != identity.role {
        let way_out = match token.role {
            Role::Server => "add `-server` to join as a server that also runs tasks",
            Role::Client => "leave out `-server` and `server { enabled = true }` to join as a client",
        };
        let (given, wanted) = (token.role.name(), identity.role.name());
        return Err(AgentError::Join(format!(
            "the token is for a {given}, this agent is to be a {wanted}: {way_out}, or create a token with `pannier token join create -role \
             {wanted}`"
        )));
    }
    reject_expired(token, servers).await?;
    // A member whose certificate expired while it was away keeps its key.
    let key = expired.map_or_else(|| trust.joining_key(), |credentials| Ok(NewKey::of(credentials)?))?;
    let request = JoinRequest {
        token: token.id,
        secret: token.secret.reveal(),
        identity,
        request: key.request.clone(),
        addresses: own_addresses,
        observed: None,
    };
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    let admission = 'admitted: loop {
        for server in servers {
            let channel = Channel::anonymous(server.as_str(), pinned_client_config(token.authority)?);
            match channel.call::<_, Admission>(JOIN, request.clone(), TIMEOUT).await {
                Ok(admission) => break 'admitted admission,
                Err(RpcError::Forbidden(reason)) => return Err(AgentError::Join(reason)),
                Err(error) if server.ends_with(":4646") => {
                    tracing::warn!(%error, "cannot join at {server}: 4646 is the port of the HTTP API, and members join at 4647");
                }
                Err(error) => tracing::warn!(%error, "cannot join yet, will try again"),
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    };
    if !admission.authorities.iter().any(|authority| fingerprint(authority) == token.authority) {
        return Err(AgentError::Join("the server did not send the authority that the token names".to_owned()));
    }
    if let Some(bytes) = &admission.seal_key {
        trust.save_seal_key(&SealKey::from_bytes(bytes)?)?;
    }
    let credentials = key.certified(admission.certificate, admission.authorities);
    trust.save(&credentials)?;
    trust.joined();
    tracing::info!(%identity, "joined the cluster");
    Ok((credentials, admission.servers))
}

/// A token that has expired only by this machine's clock passes: the servers decide with their own clocks.
async fn reject_expired(token: &JoinTokenText, servers: &[String]) -> Result<(), AgentError> {
    let now = Timestamp::now();
    if token.expires > now.seconds() {
        return Ok(());
    }
    let expired = "the join token has expired: make a new one with `pannier token join create`";
    match clock::compare_with_closest(servers).await {
        Some(clock) if token.expires > clock.other.seconds() => Ok(()),
        Some(clock) if clock.is_significant() => Err(AgentError::Join(format!("{expired}. Also, {clock}"))),
        Some(_) => Err(AgentError::Join(expired.to_owned())),
        None => Err(AgentError::Join(format!("{expired}, or set this machine's clock if it is not {now}"))),
    }
}
