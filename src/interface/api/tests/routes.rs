//! Checks that the list of routes and the router agree.

use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use tower::ServiceExt as _;

use super::World;
use crate::routes::{self, ServedBy, Verb};
use pannier_auth::Capability;

pub(super) fn method_of(verb: Verb) -> Method {
    match verb {
        Verb::Get => Method::GET,
        Verb::Put => Method::PUT,
        Verb::Delete => Method::DELETE,
    }
}

fn example(template: &str) -> String {
    template
        .replace('*', "")
        .replace("{id}", "some%2Fthing")
        .replace("{alloc}", "a1")
        .replace("{name}", "default")
        .replace("{path}", "some/thing")
}

#[tokio::test]
async fn every_listed_route_is_served_and_every_other_method_refused() {
    let world = World::new();
    for route in routes::all() {
        let path = example(route.template);
        // Streams never end, so only the head of the response is read.
        let served = world.respond(method_of(route.verb), &path, Body::empty()).await;
        assert_ne!(served.status(), StatusCode::METHOD_NOT_ALLOWED, "{path}");
        assert_ne!(served.status(), StatusCode::NOT_IMPLEMENTED, "{path}");
        if served.status() == StatusCode::NOT_FOUND {
            let text = axum::body::to_bytes(served.into_body(), 1000).await.unwrap();
            assert!(!text.starts_with(b"no such endpoint"), "{path}");
        }
        let verbs: Vec<Verb> = routes::all().filter(|other| other.template == route.template).map(|other| other.verb).collect();
        for verb in [Verb::Get, Verb::Put, Verb::Delete].into_iter().filter(|verb| !verbs.contains(verb)) {
            let refused = world.send(method_of(verb), &path, Body::empty()).await;
            assert_eq!((refused.status, refused.text.as_str()), (StatusCode::METHOD_NOT_ALLOWED, "Invalid method"), "{verb:?} {path}");
        }
        assert_eq!(world.send(Method::PATCH, &path, Body::empty()).await.status, StatusCode::METHOD_NOT_ALLOWED, "{path}");
    }
}

#[tokio::test]
async fn a_request_without_a_principal_reaches_only_public_handlers() {
    let world = World::new();
    for route in routes::all() {
        let request = Request::builder().method(method_of(route.verb)).uri(example(route.template)).body(Body::empty()).unwrap();
        let response = crate::router(world.context.clone()).oneshot(request).await.unwrap();
        let text = axum::body::to_bytes(response.into_body(), 1000).await.unwrap();
        assert_eq!(text.starts_with(crate::PERMISSION_DENIED.as_bytes()), route.capability != Capability::Public, "{}", route.template);
    }
}

#[tokio::test]
async fn what_is_not_listed_is_refused_by_name() {
    let world = World::new();
    for (path, status, text) in [
        ("/v1/nothing", StatusCode::NOT_FOUND, "no such endpoint: GET /v1/nothing"),
        ("/v1/node/1/nothing", StatusCode::NOT_FOUND, "no such endpoint: GET /v1/node/1/nothing"),
        ("/v1/job/web/nothing", StatusCode::NOT_FOUND, "job not found"),
        ("/v1/job/", StatusCode::NOT_FOUND, "no such endpoint: GET /v1/job/"),
        ("/v1/sentinel/policies", StatusCode::NOT_IMPLEMENTED, "Nomad Enterprise only endpoint"),
        ("/v1/acl/identity", StatusCode::NOT_IMPLEMENTED, "this version does not serve /v1/acl/identity"),
        ("/v1/volume/csi/data", StatusCode::NOT_FOUND, "volume not found"),
        ("/v1/plugin/csi/nfs", StatusCode::NOT_FOUND, "plugin not found"),
    ] {
        let reply = world.get(path).await;
        assert_eq!((reply.status, reply.text.as_str()), (status, text), "{path}");
    }
}

#[tokio::test]
async fn lists_of_what_nobody_has_are_empty() {
    let world = World::new();
    for path in ["/v1/volumes?type=csi", "/v1/volumes/", "/v1/plugins?type=csi", "/v1/acl/roles"] {
        let reply = world.get(path).await;
        assert_eq!((reply.status, reply.text.as_str(), reply.index()), (StatusCode::OK, "[]", 1), "{path}");
    }
    assert_eq!(world.get("/v1/operator/license").await.status, StatusCode::NO_CONTENT);
    let refused = world.put("/v1/volume/csi/data", serde_json::json!({"Volumes": []})).await;
    assert_eq!(refused.status, StatusCode::NOT_IMPLEMENTED, "{}", refused.text);
}

#[tokio::test]
async fn job_ids_may_hold_slashes_and_the_names_of_suffixes() {
    let world = World::new();
    for id in ["batch/nightly-1", "plan", "a/summary/b", "ünï"] {
        world.service(id);
    }
    for (path, id) in [
        ("/v1/job/batch%2Fnightly-1", "batch/nightly-1"),
        ("/v1/job/batch/nightly-1", "batch/nightly-1"),
        ("/v1/job/plan", "plan"),
        ("/v1/job/a%2Fsummary%2Fb", "a/summary/b"),
        ("/v1/job/%C3%BCn%C3%AF", "ünï"),
    ] {
        assert_eq!(world.get(path).await.json()["ID"], id, "{path}");
    }
    assert_eq!(world.get("/v1/job/batch%2Fnightly-1/summary").await.json()["JobID"], "batch/nightly-1");
    assert_eq!(world.get("/v1/job/plan/summary").await.json()["JobID"], "plan");
}

#[tokio::test]
async fn the_document_lists_the_routes() {
    let document = World::new().get("/v1/openapi.json").await.json();
    for route in routes::all() {
        assert!(document["paths"][route.documented_path()].is_object(), "{}", route.template);
    }
}

#[tokio::test]
async fn head_is_get_without_a_body() {
    let world = World::new();
    let reply = world.send(Method::HEAD, "/v1/jobs", Body::empty()).await;
    assert_eq!((reply.status, reply.text.as_str()), (StatusCode::OK, ""));
    assert_eq!(reply.index(), 1);
}

/// The OpenAPI document takes the types of responses from this list.
#[tokio::test]
async fn answers_have_the_type_that_the_list_of_routes_names() {
    let world = World::new();
    world.node(1);
    let job = world.service("web");
    world.place(&job, 1, 1, 7);
    let (node, allocation) = (world.ids("/v1/nodes").await.remove(0), world.ids("/v1/allocations").await.remove(0));
    let mut checked = 0;
    for route in routes::all().filter(|route| route.verb == Verb::Get) {
        let Some(round_trip) = route.documented.response.and_then(|shape| shape.round_trip) else { continue };
        let id = if route.template.starts_with("/v1/node/") {
            &node
        } else if route.template.starts_with("/v1/allocation/") {
            &allocation
        } else {
            "web"
        };
        let reply = world.get(&route.documented_path().replace("{id}", id).replace("{name}", "default")).await;
        if reply.status == StatusCode::OK {
            let response = reply.json();
            assert_eq!(round_trip(response.clone()).unwrap(), response, "{}", route.template);
            checked += 1;
        }
    }
    assert!(checked >= 25, "only {checked} routes answered");
}

/// A world with one of each common object, and the path of a route for them.
pub(super) async fn populated() -> (World, impl Fn(&routes::Route) -> String) {
    let world = World::new();
    world.node(1);
    let mut job = pannier_model::fixtures::job("web", pannier_model::JobType::Service, 1);
    job.groups[0].scaling = Some(pannier_model::Scaling { min: 1, max: 2, enabled: true, policy: Default::default(), on_requests: None });
    let registered = world.put("/v1/jobs", serde_json::json!({"Job": crate::jobs::json::to_value(&job)})).await;
    assert_eq!(registered.status, StatusCode::OK, "{}", registered.text);
    world.place(&world.service("db"), 1, 1, 7);
    let (node, allocation) = (world.ids("/v1/nodes").await.remove(0), world.ids("/v1/allocations").await.remove(0));
    let path = move |route: &routes::Route| {
        let ids = [("/v1/node/", node.as_str()), ("/v1/allocation/", allocation.as_str())];
        let id = ids.iter().find(|(prefix, _)| route.template.starts_with(prefix)).map_or("web", |(_, id)| id);
        example(&route.documented_path().replace("{id}", id))
    };
    (world, path)
}

#[tokio::test]
async fn every_response_about_the_cluster_has_nomads_headers() {
    let mut checked = 0;
    for route in routes::all().filter(|route| matches!(route.served_by, ServedBy::Server | ServedBy::Leader)) {
        let (world, path) = populated().await;
        let job = world.get("/v1/job/web").await.json();
        let response = world.respond(method_of(route.verb), &path(route), serde_json::json!({"Job": job}).to_string()).await;
        if response.status().is_success() {
            let header = |name| response.headers().get(name).map(|value| value.to_str().unwrap().to_owned()).unwrap_or_default();
            let name = format!("{:?} {}", route.verb, route.template);
            assert!(header("x-nomad-index").parse::<u64>().is_ok_and(|index| index > 0), "{name}");
            assert!(header("x-nomad-lastcontact").parse::<u64>().is_ok() && header("x-nomad-knownleader") == "true", "{name}");
            checked += 1;
        }
    }
    assert!(checked >= 45, "only {checked} routes succeeded");
    let world = World::new();
    for path in ["/v1/plugins?type=csi", "/v1/var/missing"] {
        let reply = world.get(path).await;
        assert!(reply.index() > 0 && reply.header("x-nomad-knownleader") == Some("true"), "{path}");
    }
}

#[tokio::test]
async fn an_empty_parameter_is_the_same_as_none() {
    let (world, path) = populated().await;
    assert_eq!(world.ids("/v1/scaling/policies?job=&type=").await.len(), 1);
    // Streams have no end, and the other responses depend on the time.
    let is_left_out = |template: &str| ["/v1/event/stream", "/v1/history", "/v1/operator/snapshot"].contains(&template);
    let is_read = |route: &&routes::Route| route.verb == Verb::Get && matches!(route.served_by, ServedBy::Server | ServedBy::Leader);
    for route in routes::all().filter(is_read).filter(|route| !is_left_out(route.template)) {
        let query: Vec<String> = crate::parameter_names::expanded(route.parameters).map(|name| format!("{name}=")).collect();
        let (without, with) = (world.get(&path(route)).await, world.get(&format!("{}?{}", path(route), query.join("&"))).await);
        assert_eq!((with.status, with.text), (without.status, without.text), "{}", route.template);
    }
    world.send(Method::DELETE, "/v1/job/web?purge=", Body::empty()).await;
    assert_eq!(world.get("/v1/job/web").await.json()["Stop"], true);
    world.send(Method::DELETE, "/v1/job/web?purge", Body::empty()).await;
    assert_eq!(world.get("/v1/job/web").await.status, StatusCode::NOT_FOUND);
}
