//! An agent without a server knows neither tokens nor policies. Before it serves a request with a token itself, it asks the servers
//! whether this request is allowed. This file has both sides.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, Uri, header};
use axum::response::IntoResponse as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::authentication;
use crate::forwarding::wire::TOKEN;
use crate::forwarding::{ask_servers, read_barrier};
use crate::internal_routes::AUTHORIZE;
use crate::response::text;
use pannier_api::{MAX_BODY, PERMISSION_DENIED, Target};
use pannier_auth::policy::Rights;
use pannier_auth::{Capability, Client, Principal};
use pannier_model::Text;
use pannier_model::security::Access;
use pannier_rpc::RemoteLink;
use pannier_server::Server;
use pannier_state::{State, Store};
use pannier_util::clock::Timestamp;

/// Nodes up to this format level do not ask. They read [`OWN_TOKEN`], and take every client token for `read` or `submit`.
const LAST_LEVEL_WITHOUT_QUESTIONS: u32 = 4;

const OWN_TOKEN: &str = "/v1/acl/token/self";

/// The request to decide about. Its token is in the headers of the question.
#[derive(Clone, Serialize, Deserialize)]
pub struct Question {
    method: String,
    uri: String,
    /// Whether the node knows [`Verdict::Policies`].
    #[serde(default)]
    accepts_policies: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The token has these built-in rights, which the node can apply itself.
    Level(Access),
    Allowed,
    Denied,
    /// The servers do not know the allocation in the path. It holds the text of the error.
    NotFound(String),
    /// Allowed, and the node filters its response with these policies. Each name has its text; built-in policies have none.
    Policies(BTreeMap<Text, Option<Text>>),
}

impl Verdict {
    /// The principal as which the node serves the request. `None` if it is not allowed.
    pub fn principal(&self, target: &Target) -> Option<Principal> {
        match self {
            Self::Level(access) => Some(Principal::Token(*access)),
            Self::Allowed => Some(Principal::Approved(target.capability())),
            Self::Policies(policies) => {
                let rights = Rights::of_policies(policies.keys(), |name| policies.get(name).cloned().flatten());
                Some(Principal::Client(Arc::new(Client { rights, is_anonymous: false })))
            }
            Self::Denied | Self::NotFound(_) => None,
        }
    }
}

impl Question {
    pub fn about(request: &Request<Body>) -> Self {
        let uri = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
        Self { method: request.method().to_string(), uri, accepts_policies: true }
    }

    fn target(&self) -> Option<Target> {
        Some(Target::new(&self.method.parse().ok()?, &self.uri.parse().ok()?))
    }
}

/// On a node. `None` if no server can decide.
pub async fn ask(link: &RemoteLink, question: &Question, headers: &HeaderMap) -> Option<Verdict> {
    let body = Body::from(serde_json::to_vec(question).unwrap_or_default());
    let response = ask_servers(link, with_token(Method::PUT, AUTHORIZE, headers, body)).await?;
    json(response).await
}

/// On a server.
pub async fn serve(server: &Server, request: Request<Body>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, MAX_BODY).await.unwrap_or_default();
    let question = serde_json::from_slice::<Question>(&body).ok();
    let Some((target, accepts_policies)) = question.and_then(|question| Some((question.target()?, question.accepts_policies))) else {
        return text(StatusCode::BAD_REQUEST, "the body names no request");
    };
    // The token may have been created or revoked a moment ago.
    if let Err(error) = read_barrier(server).await {
        return text(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    }
    let state = server.store().load();
    let principal = authentication::caller(&state, pannier_api::token_of(&head.headers), Timestamp::now()).unwrap_or_default();
    let verdict = decide(&target, &principal, server.store()).await;
    // Only these responses of a node name the objects of several jobs.
    let names_several = target.capability() == Capability::MetricsRead || crate::image_list::is_target(&target);
    let is_filtered = accepts_policies && verdict == Verdict::Allowed && names_several;
    Json(if is_filtered { Verdict::Policies(policies_of(&principal, &state)) } else { verdict }).into_response()
}

/// On a server: whether this is the request with which a node of this format level finds out the rights of a token.
pub fn is_check_of_earlier_node(level: u32, uri: &Uri) -> bool {
    level <= LAST_LEVEL_WITHOUT_QUESTIONS && uri.path() == OWN_TOKEN
}

/// Refuses that request unless its token has only built-in rights. The node would give a token with policies too many rights.
pub async fn refusal_for_earlier_node(server: &Server, headers: &HeaderMap) -> Option<Response<Body>> {
    let token = pannier_api::token_of(headers)?;
    authentication::catch_up(server).await;
    match authentication::api_token(&server.store().load(), token, Timestamp::now()) {
        Some(Principal::Token(_)) => None,
        Some(_) => {
            let problem = "this node's pannier knows only the built-in policies: upgrade it, or send the request to a server";
            Some(text(StatusCode::FORBIDDEN, format!("{PERMISSION_DENIED}: {problem}")))
        }
        None => Some(text(StatusCode::FORBIDDEN, "ACL token not found")),
    }
}

fn policies_of(principal: &Principal, state: &State) -> BTreeMap<Text, Option<Text>> {
    let client = match principal {
        Principal::Client(client) => Some(client),
        Principal::Workload(workload) => workload.policies.as_ref(),
        _ => None,
    };
    client.into_iter().flat_map(|client| client.rights.policy_names()).map(|name| (name.clone(), state.policy_rules(name))).collect()
}

async fn decide(target: &Target, principal: &Principal, store: &Store) -> Verdict {
    if !target.allows(principal) {
        return Verdict::Denied;
    }
    if let Principal::Token(access) = principal {
        return Verdict::Level(*access);
    }
    match target.check_owner(principal, store, async { Ok(()) }).await {
        Ok(()) => Verdict::Allowed,
        Err(error) if error.status == StatusCode::NOT_FOUND => Verdict::NotFound(error.message),
        Err(_) => Verdict::Denied,
    }
}

fn with_token(method: Method, path: &'static str, headers: &HeaderMap, body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = Uri::from_static(path);
    for name in [TOKEN, header::AUTHORIZATION] {
        if let Some(value) = headers.get(&name) {
            request.headers_mut().insert(name, value.clone());
        }
    }
    request
}

/// `None` for an error response.
async fn json<T: DeserializeOwned>(response: Response<Body>) -> Option<T> {
    if response.status() != StatusCode::OK {
        return None;
    }
    serde_json::from_slice(&axum::body::to_bytes(response.into_body(), MAX_BODY).await.ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{AllocId, JobType, NodeId, fixtures};
    use pannier_state::State;

    #[tokio::test]
    async fn the_servers_decide_by_the_job_of_the_allocation() {
        let (mut state, at) = (State::default(), Timestamp::now());
        state.add_node(1, at);
        let [own, other] = [("shop", 100), ("bank", 200)].map(|(id, seed)| {
            let job = state.register(fixtures::job(id, JobType::Service, 1), at);
            state.execute(fixtures::placing(&job, NodeId(1), 0, 1, seed));
            state.allocations_of_job(&job.key).map(|row| row.id).collect::<Vec<_>>()[0]
        });
        let store = Store::new(state);
        let limited = Principal::with_rules(r#"namespace "default" { job "shop" { policy = "write" } }"#).unwrap();
        let unknown = AllocId(1);
        for (principal, id, expected) in [
            (&limited, own, Verdict::Allowed),
            (&limited, other, Verdict::Denied),
            (&limited, unknown, Verdict::NotFound(format!("Unknown allocation \"{unknown}\""))),
            (&Principal::Token(Access::Submit), unknown, Verdict::Level(Access::Submit)),
            (&Principal::Token(Access::Read), unknown, Verdict::Denied),
        ] {
            let request = Request::get(format!("/v1/client/fs/logs/{id}?task=web")).body(Body::empty()).unwrap();
            assert_eq!(decide(&Question::about(&request).target().unwrap(), principal, &store).await, expected);
        }
    }
}
