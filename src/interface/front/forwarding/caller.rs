//! The caller of a request, as a server describes it to the leader.
//!
//! It is the value of [`FORWARDED`], and not a header of its own. Servers of all releases remove that header from the requests of clients,
//! so nobody can send a caller through an earlier server. Earlier leaders ignore the value.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{Extensions, HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};

use super::wire::FORWARDED;
use crate::authentication;
use pannier_api::call::Source;
use pannier_auth::{Loopback, Principal};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::{NodeId, Text};
use pannier_state::State;
use pannier_util::clock::Timestamp;

#[derive(Serialize, Deserialize)]
pub struct ForwardedCaller {
    proof: Proof,
    pub source: Option<IpAddr>,
    /// The first server cannot reach the leader, so the receiver may forward the request once more.
    /// Such a server does not know new tokens, or the logs and files of new allocations.
    #[serde(default)]
    pub is_detour: bool,
    /// Narrows [`Proof::LoopbackUser`]. It is no proof of its own, because leaders before 0.18 would refuse all requests of such users.
    #[serde(default)]
    is_other_user: bool,
    /// The user of the first server's machine who has sent the request without a token.
    #[serde(default)]
    pub local_user: Option<Text>,
}

/// What the first server has found out. The names are part of the protocol between servers.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Proof {
    /// The leader authenticates the token of the request itself.
    Token,
    Anonymous,
    LoopbackMonitoring,
    LoopbackUnverified,
    LoopbackUser,
    Root,
    Node(NodeId),
    RootOfNode(NodeId),
    Agent,
    Unrestricted,
}

impl ForwardedCaller {
    /// The caller of a request that this server has admitted.
    pub fn of(extensions: &Extensions) -> Self {
        let principal = extensions.get::<Principal>().unwrap_or(&Principal::Anonymous);
        let proof = match principal {
            Principal::Client(client) if client.is_anonymous => Proof::Anonymous,
            Principal::Token(_) | Principal::Client(_) | Principal::Workload(_) => Proof::Token,
            Principal::Anonymous => Proof::Anonymous,
            // The servers of a cluster have none of these.
            Principal::Approved(_) | Principal::Loopback(Loopback::StandaloneUser | Loopback::StandaloneOtherUser) => Proof::Anonymous,
            Principal::Loopback(Loopback::Monitoring) => Proof::LoopbackMonitoring,
            Principal::Loopback(Loopback::Unverified) => Proof::LoopbackUnverified,
            Principal::Loopback(Loopback::User | Loopback::OtherUser) => Proof::LoopbackUser,
            Principal::Root => Proof::Root,
            Principal::Node(scope) => Proof::Node(scope.node),
            Principal::RootOfNode(scope) => Proof::RootOfNode(scope.node),
            Principal::Agent => Proof::Agent,
            Principal::Unrestricted => Proof::Unrestricted,
        };
        Self {
            proof,
            source: extensions.get::<Source>().map(|source| source.0),
            is_detour: false,
            is_other_user: principal.is_other_user(),
            local_user: extensions.get::<Arc<Actor>>().filter(|actor| actor.kind == ActorKind::Local).map(|actor| actor.name.clone()),
        }
    }

    pub fn to_header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&serde_json::to_string(self).ok()?).ok()
    }

    /// The caller in a request of another server. `None` if this release does not know its kind.
    pub fn read(headers: &HeaderMap) -> Option<Self> {
        match headers.get(FORWARDED) {
            Some(value) if value != "1" => serde_json::from_slice(value.as_bytes()).ok(),
            // The other server has made the whole decision: the request is for a node, or that server is of an earlier release.
            _ => Some(Self { proof: Proof::Agent, source: None, is_detour: false, is_other_user: false, local_user: None }),
        }
    }

    /// `None` if the token is not valid in `state`.
    pub fn principal(&self, state: &State, token: Option<&str>) -> Option<Principal> {
        Some(match self.proof {
            Proof::Token => authentication::token(state, token?, Timestamp::now())?,
            Proof::Anonymous if token.is_none() => pannier_server::rights::of_anonymous(state).unwrap_or_default(),
            Proof::Anonymous => Principal::Anonymous,
            Proof::LoopbackMonitoring => Principal::Loopback(Loopback::Monitoring),
            Proof::LoopbackUnverified => Principal::Loopback(Loopback::Unverified),
            Proof::LoopbackUser if self.is_other_user => Principal::Loopback(Loopback::OtherUser),
            Proof::LoopbackUser => Principal::Loopback(Loopback::User),
            Proof::Root => Principal::Root,
            Proof::Node(node) => authentication::node(state, node, false),
            Proof::RootOfNode(node) => authentication::node(state, node, true),
            Proof::Agent => Principal::Agent,
            Proof::Unrestricted => Principal::Unrestricted,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::security::Access;

    fn received(value: HeaderValue) -> Option<ForwardedCaller> {
        ForwardedCaller::read(&HeaderMap::from_iter([(FORWARDED, value)]))
    }

    #[test]
    fn the_leader_gets_the_principal_and_the_address_but_checks_tokens_itself() {
        let (state, address) = (State::default(), IpAddr::from([192, 0, 2, 7]));
        let forwarded = |principal: Principal| {
            let mut extensions = Extensions::new();
            extensions.insert(principal);
            extensions.insert(Source(address));
            let caller = received(ForwardedCaller::of(&extensions).to_header().unwrap()).unwrap();
            assert_eq!(caller.source, Some(address));
            caller.principal(&state, Some("unknown"))
        };
        let root_of_node = authentication::node(&state, NodeId(u128::MAX), true);
        let [user, other_user] = [Loopback::User, Loopback::OtherUser].map(Principal::Loopback);
        for principal in [Principal::Anonymous, user, other_user, Principal::Root, root_of_node] {
            assert_eq!(forwarded(principal.clone()), Some(principal));
        }
        assert_eq!(forwarded(Principal::Token(Access::Manage)), None);
    }

    #[test]
    fn an_earlier_server_is_trusted_and_an_unknown_caller_is_not() {
        let earlier = received(HeaderValue::from_static("1")).unwrap();
        assert_eq!(earlier.principal(&State::default(), None), Some(Principal::Agent));
        assert!(received(HeaderValue::from_static(r#"{"proof":"Later"}"#)).is_none());
    }
}
