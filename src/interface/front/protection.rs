//! The principals that a TCP connection proves without a token.

use axum::body::Body;
use axum::http::{HeaderName, Request, header};

use crate::callers::{is_loopback, is_of_task};
use pannier_api::Remote;
use pannier_auth::{Loopback, Principal};

/// How an agent protects its TCP listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// A standalone agent with `-dev`.
    Development,
    /// A standalone agent listens only on loopback, and ignores tokens there. `acl { enabled = false }` ends the limits of tasks.
    Standalone { limits_tasks: bool },
    /// A server with `acl { enabled = false }`.
    Off,
    /// The default in a cluster: other machines need a token.
    Tokens,
    /// `acl { enabled = true }`: this machine needs a token, too.
    TokensEverywhere,
}

/// The principals of a connection. It takes time to find its owner, so that is done only where the first one is not enough.
pub(crate) struct ConnectionRights {
    /// Whoever owns the connection.
    pub anybody: Principal,
    /// If the owner is no task. `None` if that makes no difference.
    pub user: Option<Principal>,
}

impl Protection {
    pub fn is_standalone(self) -> bool {
        matches!(self, Self::Development | Self::Standalone { .. })
    }

    /// Requests through the ingress need a token, however the agent protects its listeners.
    pub(crate) fn of_request(self, request: &Request<Body>) -> Self {
        if request.extensions().get::<Remote>().is_some_and(|remote| remote.is_of_ingress) { Self::Tokens } else { self }
    }

    /// `None` if the request needs a token.
    pub(crate) fn without_token(self, request: &Request<Body>) -> Option<ConnectionRights> {
        let for_all = |anybody| Some(ConnectionRights { anybody, user: None });
        let for_users =
            |user| Some(ConnectionRights { anybody: Principal::Loopback(Loopback::Unverified), user: Some(Principal::Loopback(user)) });
        match self {
            Self::Development | Self::Off => for_all(Principal::Unrestricted),
            Self::Standalone { limits_tasks: false } => for_all(Principal::Loopback(Loopback::StandaloneUser)),
            Self::Standalone { limits_tasks: true } => for_users(Loopback::StandaloneUser),
            Self::Tokens | Self::TokensEverywhere if !is_local(request) => None,
            Self::Tokens => for_users(Loopback::User),
            Self::TokensEverywhere => for_all(Principal::Loopback(Loopback::Monitoring)),
        }
    }
}

impl ConnectionRights {
    /// The principal with the most rights that the connection proves.
    pub fn principal(self, request: &Request<Body>) -> impl Future<Output = Principal> + Send + use<> {
        let is_of_task = is_of_task(request);
        async move {
            let Some(user) = self.user else { return self.anybody };
            if is_of_task.await { self.anybody } else { user }
        }
    }
}

pub(crate) fn is_from_loopback(request: &Request<Body>) -> bool {
    request.extensions().get::<Remote>().is_some_and(|remote| !remote.is_of_ingress && is_loopback(remote.address))
}

/// Whether the request comes from this machine, and not from a proxy here that forwards it for somebody else.
pub(crate) fn is_local(request: &Request<Body>) -> bool {
    let is_proxied =
        [HeaderName::from_static("x-forwarded-for"), header::FORWARDED].iter().any(|name| request.headers().contains_key(name));
    is_from_loopback(request) && !is_proxied
}
