//! The API for callers that do not pass the [`super::edge`]: root on this machine, and its tasks.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, header};
use axum::middleware::Next;

use super::edge::{TokenHolder, permission_denied};
use super::forward::{self, FORWARDED, OF_ROOT, TOKEN};
use super::gateway::{Gateway, served_by};
use pannier_api::percent;
use pannier_api::query::{Namespace, Query};
use pannier_api::routes::{Permission, ServedBy, Verb};
use pannier_api::types::acl::AclToken;
use pannier_model::{AllocId, JobKey, NodeId};
use pannier_state::{State, Store};

/// The API on root's socket. On a server, whoever can open the socket may do everything. Requests that a node forwards are marked, because
/// the servers limit what root on a node may read.
pub fn for_root(gateway: Arc<Gateway>) -> axum::Router {
    forward_all(gateway).layer(axum::middleware::from_fn(|mut request: Request<Body>, next: Next| {
        request.headers_mut().remove(FORWARDED);
        request.headers_mut().insert(OF_ROOT, HeaderValue::from_static("1"));
        next.run(request)
    }))
}

/// Forwards requests without checking who sends them.
pub fn forward_all(gateway: Arc<Gateway>) -> axum::Router {
    axum::Router::new().fallback(move |request: Request<Body>| {
        let gateway = Arc::clone(&gateway);
        async move { gateway.serve(request).await }
    })
}

/// Who checks the permissions of a task's token.
#[derive(Clone)]
pub enum TokenCheck {
    /// This agent checks them in its state. With `token_needed` the token must also have the permission for the request; otherwise any
    /// valid token is enough.
    State {
        store: Arc<Store>,
        token_needed: bool,
    },
    Servers(Arc<Gateway>),
}

/// Wraps `inner` for tasks. A task must always authenticate, with its identity token or with a token that it was given, even where other
/// callers need no token.
pub fn for_tasks(inner: axum::Router, token_check: TokenCheck) -> axum::Router {
    inner.layer(axum::middleware::from_fn(move |mut request: Request<Body>, next: Next| {
        let token_check = token_check.clone();
        async move {
            for name in [FORWARDED, OF_ROOT] {
                request.headers_mut().remove(name);
            }
            let refusal = match token_check {
                // The texts are Nomad's.
                _ if pannier_api::token_of(request.headers()).is_none_or(str::is_empty) => {
                    Some(forward::answer(StatusCode::UNAUTHORIZED, "Unauthorized"))
                }
                TokenCheck::State { store, token_needed } => refusal(&store.load(), token_needed, &request),
                TokenCheck::Servers(gateway) => {
                    let is_allowed = servers_allow(gateway, &request);
                    (!is_allowed.await).then(permission_denied)
                }
            };
            match refusal {
                Some(refusal) => refusal,
                None => next.run(request).await,
            }
        }
    }))
}

fn refusal(state: &State, token_needed: bool, request: &Request<Body>) -> Option<Response<Body>> {
    match TokenHolder::of(state, request.headers()) {
        TokenHolder::NoToken | TokenHolder::Unknown => Some(forward::answer(StatusCode::FORBIDDEN, "Forbidden")),
        holder => (token_needed && !holder.allows(state, request)).then(permission_denied),
    }
}

/// Whether the request's token has the permission for it, on an agent that knows no tokens. The servers check the requests that are
/// forwarded to them. For the others, this asks the servers about the token.
pub(super) fn servers_allow(gateway: Arc<Gateway>, request: &Request<Body>) -> impl Future<Output = bool> + Send + use<> {
    let is_forwarded = matches!(served_by(request), ServedBy::Server | ServedBy::Leader);
    let needed = pannier_api::route_of(request.method(), request.uri().path()).map(|route| route.permission);
    let headers = request.headers().clone();
    async move { is_forwarded || needed == Some(Permission::Anyone) || permission_of(&gateway, headers).await >= needed }
}

/// Asks the servers for the permission of a request's token. `None` if it belongs to a workload or is unknown.
async fn permission_of(gateway: &Gateway, mut headers: HeaderMap) -> Option<Permission> {
    let mut question = Request::new(Body::empty());
    *question.uri_mut() = Uri::from_static("/v1/acl/token/self");
    for name in [TOKEN, header::AUTHORIZATION] {
        if let Some(value) = headers.remove(&name) {
            question.headers_mut().insert(name, value);
        }
    }
    let answer = gateway.serve(question).await;
    if answer.status() != StatusCode::OK {
        return None;
    }
    let body = axum::body::to_bytes(answer.into_body(), pannier_api::MAX_BODY).await.ok()?;
    let token: AclToken = serde_json::from_slice(&body).ok()?;
    match token.policies.iter().any(|policy| policy == "submit") {
        _ if token.r#type == "management" => Some(Permission::RootSecrets),
        true => Some(Permission::Submit),
        false => Some(Permission::Read),
    }
}

/// Whether root on `node` may send this request without a token. It may list jobs, nodes, allocations and services, and read everything
/// about those on its own node. The specifications of other jobs may contain secrets.
pub fn may_root_read(state: &State, node: NodeId, request: &Request<Body>) -> bool {
    let Some(found) = pannier_api::find_route(request.uri().path()) else { return false };
    let Some(route) = Verb::of(request.method()).and_then(|verb| found.route(verb)).filter(|route| route.permission <= Permission::Read)
    else {
        return false;
    };
    if route.permission <= Permission::List {
        return true;
    }
    let id = found.variables.first().copied().unwrap_or_default();
    match route.template {
        "/v1/node/{id}/allocations" => id.parse() == Ok(node),
        template if template.starts_with("/v1/allocation/{id}") || template.starts_with("/v1/client/allocation/{id}") => {
            id.parse().is_ok_and(|id: AllocId| state.allocation(id).is_some_and(|row| row.node_id == node))
        }
        template if template.starts_with("/v1/job/{id}") => {
            let Ok(id) = percent::decode(id, false) else { return false };
            let namespace = Query::parse(request.uri().query()).map(|query| query.namespace());
            let Ok(Namespace::One(namespace)) = namespace else { return false };
            state.allocations_of_job(&JobKey::new(namespace, &*id)).any(|row| row.node_id == node)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{JobType, fixtures};
    use pannier_util::clock::Timestamp;

    #[test]
    fn root_on_a_node_sees_what_there_is_and_all_about_its_own() {
        let (mut state, at) = (State::default(), Timestamp(1));
        let [mine, other] = [1, 2].map(|number| {
            state.add_node(number, at);
            let job = fixtures::job(&format!("on-{number}"), JobType::Service, 1);
            let job = state.register(job, at);
            state.execute(fixtures::placing(&job, NodeId(number), 0, 1, number << 32));
            state.allocations_on_node(NodeId(number)).next().unwrap().id
        });
        let sees = |method: &str, path: &str| {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            may_root_read(&state, NodeId(1), &request)
        };
        let own = NodeId(1);
        for path in [
            "/v1/jobs?prefix=a",
            "/v1/services",
            "/v1/job/on-1",
            "/v1/job/on-1/versions",
            &format!("/v1/allocation/{mine}"),
            &format!("/v1/node/{own}/allocations"),
        ] {
            assert!(sees("GET", path), "{path}");
        }
        let not_its_own = [
            "/v1/job/on-2",
            "/v1/job/on-1?namespace=other",
            "/v1/job/on-1?namespace=*",
            "/v1/event/stream",
            "/v1/vars",
            "/v1/var/x",
            "/v1/operator/snapshot",
            &format!("/v1/allocation/{other}"),
            &format!("/v1/node/{}/allocations", NodeId(2)),
        ];
        for path in not_its_own {
            assert!(!sees("GET", path), "{path}");
        }
        assert!(!sees("DELETE", "/v1/job/on-1") && !sees("PUT", "/v1/jobs"));
    }
}
