//! The principals that a TCP connection proves without a token.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::http::{HeaderName, Request, header};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use crate::callers::{LocalCaller, is_loopback, local_caller};
use pannier_api::{PERMISSION_DENIED, Remote};
use pannier_auth::{Loopback, Principal};
use pannier_util::operator_group::OPERATOR_GROUP;

/// How an agent protects its TCP listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// A standalone agent with `-dev`.
    Development,
    /// A standalone agent listens only on loopback, and has no API tokens. `acl { enabled = false }` ends the limits of tasks and users.
    Standalone { limits_tasks: bool },
    /// A server with `acl { enabled = false }`.
    Off,
    /// The default in a cluster: other machines need a token.
    Tokens,
    /// `acl { enabled = true }`: this machine needs a token, too.
    TokensEverywhere,
}

/// Which users of this machine act without a token, besides root, the agent's user and the members of the group `pannier`.
#[derive(Clone, Debug, Default)]
pub struct LocalUsers {
    /// A dev agent trusts every user as it does its own.
    pub are_trusted: bool,
    /// Other users may do whatever does not amount to root, and tasks may read. The operator can end this while the agent runs.
    pub is_open: Arc<AtomicBool>,
}

impl LocalUsers {
    /// Whether the request comes from root, the agent's user or a member of the group `pannier`, outside of tasks.
    pub fn is_of_operator(&self, request: &Request<Body>) -> impl Future<Output = bool> + Send + use<> {
        self.identify(request).map(|caller| matches!(caller, LocalCaller::Operator(_)))
    }

    pub(crate) fn identify(&self, request: &Request<Body>) -> impl Future<Output = LocalCaller> + Send + use<> {
        local_caller(request, self.are_trusted)
    }

    fn admits_all(&self) -> bool {
        self.are_trusted || self.is_open.load(Ordering::Relaxed)
    }
}

/// What a connection proves without a token.
pub(crate) struct ConnectionRights {
    pub principal: Principal,
    /// `None` if it makes no difference who has connected.
    pub caller: Option<LocalCaller>,
}

impl Protection {
    pub fn is_standalone(self) -> bool {
        matches!(self, Self::Development | Self::Standalone { .. })
    }

    /// Requests through the ingress need a token, however the agent protects its listeners.
    pub(crate) fn of_request(self, request: &Request<Body>) -> Self {
        if request.extensions().get::<Remote>().is_some_and(|remote| remote.is_of_ingress) { Self::Tokens } else { self }
    }

    /// Whether this agent has API tokens, and limits their holders.
    pub(crate) fn checks_tokens(self) -> bool {
        matches!(self, Self::Tokens | Self::TokensEverywhere)
    }

    /// `None` if the request needs a token.
    pub(crate) fn without_token(self, users: &LocalUsers, request: &Request<Body>) -> Option<BoxFuture<'static, ConnectionRights>> {
        let for_all = |principal| Some(ready(ConnectionRights { principal, caller: None }).boxed());
        match self {
            Self::Development | Self::Off => return for_all(Principal::Unrestricted),
            Self::Standalone { limits_tasks: false } => return for_all(Principal::Loopback(Loopback::StandaloneUser)),
            Self::Tokens | Self::TokensEverywhere if !is_local(request) => return None,
            Self::Standalone { limits_tasks: true } | Self::Tokens | Self::TokensEverywhere => {}
        }
        let is_open = users.admits_all();
        let rights = users
            .identify(request)
            .map(move |caller| ConnectionRights { principal: Principal::Loopback(self.rights_of(&caller, is_open)), caller: Some(caller) });
        Some(rights.boxed())
    }

    fn rights_of(self, caller: &LocalCaller, is_open: bool) -> Loopback {
        match caller {
            LocalCaller::Operator(_) => self.rights_of_operator(),
            _ if self == Self::TokensEverywhere || !is_open => Loopback::Monitoring,
            LocalCaller::OtherUser(_) if self.is_standalone() => Loopback::StandaloneOtherUser,
            LocalCaller::OtherUser(_) => Loopback::OtherUser,
            LocalCaller::Task => Loopback::Unverified,
        }
    }

    pub(crate) fn rights_of_operator(self) -> Loopback {
        match self {
            Self::TokensEverywhere => Loopback::Monitoring,
            Self::Development | Self::Standalone { .. } => Loopback::StandaloneUser,
            Self::Off | Self::Tokens => Loopback::User,
        }
    }

    /// Says why a caller lacks the rights of the operator, and how to get them.
    pub(crate) fn explain_refusal(self, caller: &LocalCaller) -> String {
        let token = if self.is_standalone() {
            "send a token, which needs `acl { enabled = true }` in the agent's configuration"
        } else {
            "send a token as NOMAD_TOKEN; `pannier docs access` says how to get one"
        };
        match caller.name() {
            Some(name) => format!(
                "{PERMISSION_DENIED}: the user {name} is not in the group `{OPERATOR_GROUP}`, whose members control the cluster and can \
                 become root. Use sudo, or join the group with `sudo groupadd -f {OPERATOR_GROUP} && sudo gpasswd -a {name} \
                 {OPERATOR_GROUP}`, or {token}"
            ),
            None => format!("{PERMISSION_DENIED}: this connection comes from a task, or its owner was not found; {token}"),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_machine_gives_rights_to_other_users_and_tasks() {
        use Loopback::*;
        let callers = [LocalCaller::Operator("root".into()), LocalCaller::OtherUser("www-data".into()), LocalCaller::Task];
        let alone = Protection::Standalone { limits_tasks: true };
        for (protection, is_open, expected) in [
            (Protection::Tokens, false, [User, Monitoring, Monitoring]),
            (Protection::Tokens, true, [User, OtherUser, Unverified]),
            (alone, false, [StandaloneUser, Monitoring, Monitoring]),
            (alone, true, [StandaloneUser, StandaloneOtherUser, Unverified]),
            (Protection::TokensEverywhere, true, [Monitoring, Monitoring, Monitoring]),
        ] {
            assert_eq!(callers.each_ref().map(|caller| protection.rights_of(caller, is_open)), expected, "{protection:?} {is_open}");
        }
    }
}
