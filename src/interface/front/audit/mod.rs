//! Records changes, reads of secrets and denied requests.
//!
//! | request | recorded by |
//! |---|---|
//! | sent to a server, or forwarded to it by a node | that server, and not the leader or the node that it forwards the request to |
//! | served or denied by a node itself | that node, which also sends a copy to a server; see `node_copies` |
//!
//! `entry` builds the record of a request, `log` writes it, and `search` reads the records of all servers.
//!
//! Root's commands try loopback before the socket, so a denied record of a local user may precede that of root.

mod body_copy;
mod entry;
mod log;
mod node_copies;
mod reverse_lines;
mod search;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use futures_util::future::BoxFuture;

use self::entry::Entry;
pub(crate) use self::entry::SessionToken;
pub use self::log::AuditLog;
use self::node_copies::NodeCopies;
use crate::access::{AccessControl, Origin};
use crate::forwarding::Role;
use crate::forwarding::wire::OF_ROOT;
use pannier_auth::Principal;
use pannier_model::NodeId;
use pannier_model::actor::Actor;
use pannier_util::metrics::Registry;

/// Set by a node that forwards a request from a task's socket.
const OF_TASK: HeaderName = HeaderName::from_static("x-pannier-of-task");

/// In a server's response to a node: the node need not record the request.
const RECORDED: HeaderName = HeaderName::from_static("x-pannier-recorded");

tokio::task_local! {
    static NOTES: Notes;
}

/// What becomes known while a request is served. The layers in between rebuild requests and responses, so extensions would get lost.
#[derive(Default)]
struct Notes {
    /// As whom the request was admitted.
    principal: RefCell<Option<Principal>>,
    /// The user of this machine who has sent the request without a token.
    local_user: RefCell<Option<Arc<Actor>>>,
    /// Whether a server has the record, or a page's request to the API has one of its own.
    is_recorded: Cell<bool>,
}

pub(crate) fn note_admission(principal: &Principal) {
    // The agent's own requests have no notes.
    let _ = NOTES.try_with(|notes| notes.principal.replace(Some(principal.clone())));
}

pub(crate) fn note_local_user(user: &Arc<Actor>) {
    let _ = NOTES.try_with(|notes| notes.local_user.replace(Some(Arc::clone(user))));
}

/// Notes that the request needs no record of its own.
pub(crate) fn note_recorded() {
    let _ = NOTES.try_with(|notes| notes.is_recorded.set(true));
}

/// Takes the headers of a response from another agent.
pub(crate) fn note_response(headers: &mut HeaderMap) {
    if headers.remove(RECORDED).is_some() {
        note_recorded();
    }
}

/// The way by which a request has reached the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    Api,
    Web,
    RootSocket,
    TaskSocket,
    /// The sync of a source.
    Source,
}

impl Via {
    fn name(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Web => "web",
            Self::RootSocket => "root-socket",
            Self::TaskSocket => "task-socket",
            Self::Source => "source",
        }
    }
}

type Serve<'a> = Box<dyn FnOnce(Request<Body>) -> BoxFuture<'a, Response<Body>> + Send + 'a>;

/// The audit log of an agent, with its connections to those of the servers.
pub struct Auditor {
    /// `None` if the log is turned off.
    log: Option<Arc<AuditLog>>,
    /// The name of this agent.
    name: String,
    role: Role,
    copies: NodeCopies,
}

impl Auditor {
    pub fn new(log: Option<Arc<AuditLog>>, name: String, role: Role, metrics: &Registry) -> Arc<Self> {
        Arc::new(Self { log, name, role, copies: NodeCopies::new(metrics) })
    }

    /// Serves a request with `serve`, and records it if that is due. `node` has forwarded it.
    pub(crate) async fn around<'a>(
        &'a self,
        via: Via,
        node: Option<NodeId>,
        mut request: Request<Body>,
        serve: Serve<'a>,
    ) -> Response<Body> {
        if self.role.server().is_none() {
            request.headers_mut().remove(OF_TASK);
            if via == Via::TaskSocket {
                request.headers_mut().insert(OF_TASK, HeaderValue::from_static("1"));
            }
        }
        if self.log.is_none() {
            return serve(request).await;
        }
        let work = async move {
            // The entry is inside of the scope, so it can read the notes when the request is cancelled.
            let mut entry = Entry::begin(self, via, node, &mut request);
            let response = serve(request).await;
            let response = entry.complete(response).await;
            (entry.write(), response)
        };
        let (is_recorded, mut response) = NOTES.scope(Notes::default(), Box::pin(work)).await;
        if is_recorded {
            // These are the notes of the page that has sent this request.
            note_recorded();
            if node.is_some() {
                response.headers_mut().insert(RECORDED, HeaderValue::from_static("1"));
            }
        }
        response
    }
}

impl AccessControl {
    /// [`Self::serve`], with a record in the audit log.
    pub(crate) async fn serve_audited(&self, origin: Origin, request: Request<Body>) -> Response<Body> {
        let headers = request.headers();
        let (via, node) = match origin {
            Origin::Server => return self.serve(origin, request).await,
            Origin::Network => (Via::Api, None),
            Origin::RootSocket => (Via::RootSocket, None),
            Origin::TaskSocket => (Via::TaskSocket, None),
            Origin::Node(node) if headers.contains_key(OF_ROOT) => (Via::RootSocket, Some(node)),
            Origin::Node(node) if headers.contains_key(OF_TASK) => (Via::TaskSocket, Some(node)),
            Origin::Node(node) => (Via::Api, Some(node)),
        };
        self.forwarder.auditor.around(via, node, request, Box::new(move |request| Box::pin(self.serve(origin, request)))).await
    }

    /// The same for a request that a page sends to the API.
    pub(crate) async fn serve_for_page(&self, request: Request<Body>) -> Response<Body> {
        self.forwarder
            .auditor
            .around(Via::Web, None, request, Box::new(move |request| Box::pin(self.serve(Origin::Network, request))))
            .await
    }
}
