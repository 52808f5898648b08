//! The route and the resource of a request, for access control, forwarding and the router.

use axum::http::{Method, Request, Uri};

use crate::query::{Namespace, Query};
use crate::routes::{Route, Scope, ServedBy, Transfer, Verb};
use crate::{matching, percent};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_model::{AllocId, JobKey, NodeId, Text};

/// Largest size of a request's body, in bytes.
pub const MAX_BODY: usize = 32 << 20;

/// Largest size of an archive with the whole state, in bytes.
const MAX_SNAPSHOT: usize = 4 << 30;

/// What a request asks for.
pub struct Target {
    /// `None` if no route has this method and path. The agent that receives the request then responds with an error.
    pub route: Option<&'static Route>,
    object: Object,
}

/// The owned form of a [`Resource`].
enum Object {
    Cluster,
    Namespace(String),
    Job(JobKey),
    Allocation(AllocId),
    Node(NodeId),
    Variable { namespace: Text, path: String },
}

impl Target {
    pub fn of<B>(request: &Request<B>) -> Self {
        Self::new(request.method(), request.uri())
    }

    pub fn new(method: &Method, uri: &Uri) -> Self {
        let found = matching::find(uri.path());
        let route = found.as_ref().and_then(|found| found.route(Verb::of(method)?));
        let object = route.zip(found).and_then(|(route, found)| Object::parse(route.scope, found.variables.first()?, uri));
        // An invalid name needs the capability for all resources. The handler reports what is wrong with it.
        Self { route, object: object.unwrap_or(Object::Cluster) }
    }

    /// Whether `principal` may send the request. Whoever may read the agent's state may learn that a route does not exist.
    pub fn allows(&self, principal: &Principal) -> bool {
        let resource = match &self.object {
            Object::Cluster => Resource::Cluster,
            Object::Namespace(name) => Resource::Namespace(name),
            Object::Job(key) => Resource::Job(key),
            Object::Allocation(id) => Resource::Allocation { id: *id, job: None },
            Object::Node(id) => Resource::Node(*id),
            Object::Variable { namespace, path } => Resource::Variable { namespace, path },
        };
        authorize(principal, self.route.map_or(Capability::AgentRead, |route| route.capability), resource)
    }

    pub fn served_by(&self) -> ServedBy {
        self.route.map_or(ServedBy::Agent, |route| route.served_by)
    }

    pub fn scope(&self) -> Scope {
        self.route.map_or(Scope::Cluster, |route| route.scope)
    }

    pub fn transfer(&self) -> Transfer {
        self.route.map_or(Transfer::Message, |route| route.transfer)
    }

    /// Largest size of a body that is read whole, in bytes.
    pub fn body_limit(&self) -> usize {
        if self.transfer() == Transfer::Archive { MAX_SNAPSHOT } else { MAX_BODY }
    }

    /// Whether the route takes this query parameter.
    pub fn has_parameter(&self, name: &str) -> bool {
        self.route.is_some_and(|route| route.parameters.contains(&name))
    }

    /// The allocation that the path names.
    pub fn allocation(&self) -> Option<AllocId> {
        match self.object {
            Object::Allocation(id) => Some(id),
            _ => None,
        }
    }
}

impl Object {
    /// Reads a variable of the path in the same way as the handlers do.
    fn parse(scope: Scope, variable: &str, uri: &Uri) -> Option<Self> {
        let name = percent::decode(variable, false).ok()?;
        let namespace = || match Query::parse(uri.query()).ok()?.namespace() {
            Namespace::One(namespace) => Some(namespace),
            Namespace::All => None,
        };
        Some(match scope {
            Scope::Cluster => Self::Cluster,
            Scope::Namespace => Self::Namespace(name),
            Scope::Job => Self::Job(JobKey::new(namespace()?, name)),
            Scope::Allocation => Self::Allocation(name.parse().ok()?),
            Scope::Node => Self::Node(name.parse().ok()?),
            Scope::Variable => Self::Variable { namespace: namespace()?, path: name },
        })
    }
}
