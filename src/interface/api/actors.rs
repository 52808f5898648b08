//! Names the sender of a request, for the versions of jobs and for the audit log.

use std::sync::Arc;

use crate::VisibleState;
use crate::call::Call;
use pannier_auth::{Principal, Secret};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::security::Digest;
use pannier_model::{NodeId, Text};
use pannier_state::State;

/// The holder of an API token, even if it has expired. `None` if the cluster does not know the token.
pub fn of_token(state: &State, digest: &Digest) -> Option<Actor> {
    let security = state.security();
    if security.is_initialized() && security.operator_token == *digest {
        return Some(ActorKind::OperatorToken.into());
    }
    state.token(digest).map(|token| Actor { name: token.name.clone(), accessor: Some(token.id), ..ActorKind::Token.into() })
}

/// `None` if the principal does not tell who it is, as for the holder of an API token.
pub fn of_principal(state: &State, principal: &Principal) -> Option<Actor> {
    let named = |kind: ActorKind, name| Some(Actor { name, ..kind.into() });
    match principal {
        Principal::Workload(task) => {
            named(ActorKind::Workload, format!("{}/{}/{}/{}", task.namespace, task.job, task.group, task.task).into())
        }
        Principal::Loopback(_) => Some(ActorKind::Local.into()),
        Principal::Root => Some(ActorKind::Root.into()),
        Principal::RootOfNode(scope) => named(ActorKind::Root, node_name(state, scope.node)),
        Principal::Node(scope) => named(ActorKind::Node, node_name(state, scope.node)),
        _ => None,
    }
}

/// The id, if the node is not registered.
pub fn node_name(state: &State, id: NodeId) -> Text {
    state.node(id).map_or_else(|| id.to_string().into(), |node| node.name.clone())
}

impl VisibleState {
    /// Whose token this is. Whoever has the secret may know that.
    pub fn holder_of(&self, secret: &str) -> Option<pannier_wire::types::actor::Actor> {
        Some((&of_token(self.unfiltered(), &secret.parse::<Secret>().ok()?.digest())?).into())
    }
}

impl Call {
    /// The caller, for a new version of a job. `None` if a server of an earlier release has forwarded the request without its caller.
    pub(crate) fn submitter(&self) -> Option<Arc<Actor>> {
        if self.actor.is_some() {
            return self.actor.clone();
        }
        let state = self.api.server.store().load();
        let known = of_principal(&state, &self.principal).or_else(|| of_token(&state, self.token.as_ref()?));
        known.or_else(|| (!matches!(self.principal, Principal::Agent)).then(|| ActorKind::Anonymous.into())).map(Arc::new)
    }
}
