//! Errors of requests to an agent.

use std::io;

use hyper::{HeaderMap, StatusCode};
use rustls::CertificateError::{ExpiredContext, NotValidYetContext};

use super::address::Address;
use pannier_util::clock::Timestamp;
use pannier_util::version::Release;
use pannier_wire::TOKEN_NOT_FOUND;
use pannier_wire::{INVALID_TOKEN_HEADER, KnownError, MISSING_CAPABILITY_HEADER, PERMISSION_DENIED};

/// How the response of a released agent begins if it does not know a path. It has no code for that.
const UNKNOWN_ROUTE: &str = "no such endpoint";

const NEW_TOKEN: &str = "get a new one with `pannier login` or from an operator, and put it into PANNIER_TOKEN or -token";

const MORE_RIGHTS: &str = "; `pannier acl explain` shows which rule decides. Ask an operator for a policy that allows it";

/// A failed request. The text is for users, and never contains the token.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("invalid address {address:?}: {reason}")]
    InvalidAddress { address: String, reason: &'static str },

    #[error("TLS cannot be set up: {0}")]
    Tls(String),

    #[error("invalid {what}: it cannot be sent in an HTTP header")]
    InvalidHeader { what: &'static str },

    #[error("invalid request path {path:?}")]
    InvalidPath { path: String },

    #[error("{}", connect_text(address, reason))]
    Connect { address: Address, reason: io::Error },

    #[error("the connection to the agent at {address} broke: {source}")]
    Transport {
        address: Address,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },

    /// The agent sent an error response.
    #[error("{} ({code}){}", message.trim(), way_out(message))]
    Status { code: u16, message: String },

    #[error("the servers run a pannier before {}: upgrade them, or use their own command. See `pannier docs upgrades`", Release::PREVIOUS)]
    OutdatedServers,

    /// The agent responded that the cluster has no leader. The explanation names the servers that are missing.
    #[error("{explanation} (503)")]
    NoLeader { explanation: String },

    /// The agent has denied the request, and named the capability and the resource.
    #[error("{PERMISSION_DENIED} (403): the request needs {missing_capability}{}", way_out_of_denial(*has_token))]
    Denied { missing_capability: String, has_token: bool },

    /// The agent has denied the request, and does not accept its token at all.
    #[error("{} (403): the token is unknown, was deleted or has expired; {NEW_TOKEN}", message.trim())]
    InvalidToken { message: String },

    #[error("the agent ended the connection, because the token is no longer valid: it was deleted or has expired; {NEW_TOKEN}")]
    TokenEnded,

    #[error("the agent's answer to {path} is not what was expected: {source}")]
    Decode { path: String, source: serde_json::Error },

    #[error("a line of the stream from {path} is longer than {limit} bytes")]
    OversizedRecord { path: String, limit: usize },
}

impl ClientError {
    /// The error for a response with the text `message`.
    pub fn of_response(status: StatusCode, headers: &HeaderMap, message: String, has_token: bool) -> Self {
        let is_denial = KnownError::of(&message) == Some(KnownError::PermissionDenied);
        // Other texts name another reason, such as a failed login.
        if headers.contains_key(INVALID_TOKEN_HEADER) && (is_denial || [TOKEN_NOT_FOUND, "Forbidden"].contains(&message.trim())) {
            return Self::InvalidToken { message };
        }
        match headers.get(MISSING_CAPABILITY_HEADER).filter(|_| is_denial) {
            Some(value) => Self::Denied { missing_capability: String::from_utf8_lossy(value.as_bytes()).into_owned(), has_token },
            None => Self::Status { code: status.as_u16(), message },
        }
    }

    /// Whether the requested object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Status { code: 404, .. })
    }

    /// For a call of a route that earlier releases lack: says so instead of their refusal.
    pub(crate) fn or_outdated(self) -> Self {
        match &self {
            Self::Status { code: 404, message } if message.starts_with(UNKNOWN_ROUTE) => Self::OutdatedServers,
            Self::Status { code: 405 | 501, .. } => Self::OutdatedServers,
            _ => self,
        }
    }

    /// For a release that was not made because it is not its turn: for whom it has to wait.
    pub fn reason_to_wait(&self) -> Option<&str> {
        match self {
            Self::Status { code: 423, message } => Some(message.trim()),
            _ => None,
        }
    }

    /// Like [`Self::is_denied`], but also for the refusals that have their own explanation.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Denied { .. } | Self::Status { code: 403, .. })
    }

    /// Whether the caller lacks a right for the request.
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Denied { .. })
    }

    /// The error that the agent reported, if clients recognise it.
    pub fn known(&self) -> Option<KnownError> {
        match self {
            Self::Status { message, .. } | Self::InvalidToken { message } => KnownError::of(message),
            Self::NoLeader { .. } => Some(KnownError::NoLeader),
            Self::Denied { .. } => Some(KnownError::PermissionDenied),
            _ => None,
        }
    }

    /// Whether the cluster has no leader.
    pub fn lacks_leader(&self) -> bool {
        matches!(self, Self::NoLeader { .. } | Self::Status { code: 503, .. }) && self.known() == Some(KnownError::NoLeader)
    }

    /// Whether a later attempt can succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::Transport { .. } | Self::NoLeader { .. } => true,
            Self::Status { code, .. } => matches!(code, 429 | 500 | 502..=504),
            _ => false,
        }
    }
}

fn way_out_of_denial(has_token: bool) -> &'static str {
    if has_token { MORE_RIGHTS } else { way_out(PERMISSION_DENIED) }
}

fn way_out(message: &str) -> &'static str {
    match KnownError::of(message) {
        Some(KnownError::PermissionDenied) => {
            "; run this with sudo on a server, or put a token into PANNIER_TOKEN or -token. A cluster has the operator's token in \
             server/operator-token on its first server. `pannier acl token self` shows what a token allows"
        }
        Some(KnownError::NoPathToNode) => {
            "; the node's agent does not run, or does not reach the servers: `pannier node status` lists the nodes"
        }
        Some(KnownError::NoServer) => {
            "; changes, waiting for results and the state of the cluster need the servers. Root on this machine can still see and reach its \
             tasks, starting with `sudo pannier job status`, and restart them with `sudo pannier alloc restart`"
        }
        Some(KnownError::UnknownAllocation) => {
            "; its node has not received it yet, or has deleted its files after its end. `client.gc_max_allocs` sets how many ended \
             allocations a node keeps"
        }
        _ => "",
    }
}

fn connect_text(address: &Address, reason: &io::Error) -> String {
    let text = match reason.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::TimedOut => "no answer in time".to_owned(),
        io::ErrorKind::NotFound if matches!(address, Address::Unix { .. }) => "there is no such socket".to_owned(),
        _ => reason.to_string(),
    };
    let tls_error = reason.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    if let Some(rustls::Error::InvalidCertificate(ExpiredContext { .. } | NotValidYetContext { .. })) = tls_error {
        return format!(
            "cannot reach the agent at {address}: its certificate is not valid by this machine's clock, which shows {}; `pannier doctor \
             -join ADDRESS` compares the clock with a server's",
            Timestamp::now()
        );
    }
    let way_out = match address {
        Address::Https { .. } if matches!(tls_error, Some(rustls::Error::InvalidCertificate(_))) => {
            "name the cluster's authority (server/tls/ca.pem on a server) by -ca-cert FILE or PANNIER_CACERT; for a host of the \
             ingress, the authority of that host's certificate"
        }
        // The other side speaks TLS, and a token must not go there without it.
        Address::Https { .. } if matches!(tls_error, Some(rustls::Error::AlertReceived(_))) => {
            "it refuses the connection; an ingress does so while it has no certificate for this name"
        }
        Address::Https { .. } if reason.kind() == io::ErrorKind::InvalidData => "an agent that does not use TLS is reached by http://",
        Address::Https { .. } => "set PANNIER_ADDR or -address",
        _ => "start one with `pannier agent -dev` or set PANNIER_ADDR or -address",
    };
    let ports = if address.host_without_port().is_some() { ", port 4646 or 443" } else { "" };
    format!("cannot reach the agent at {address}{ports}: {text}; {way_out}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_proposed_for_a_server_without_tls() {
        let address = "https://api.example".parse().unwrap();
        let text = |error: rustls::Error| connect_text(&address, &io::Error::new(io::ErrorKind::InvalidData, error));
        assert!(text(rustls::InvalidMessage::InvalidContentType.into()).ends_with("http://"));
        assert!(text(rustls::Error::AlertReceived(rustls::AlertDescription::AccessDenied)).ends_with("no certificate for this name"));
    }
}
