//! Checks the OpenAPI document against the handlers, and that no route lacks a description of its bodies.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::routes::{method_of, populated};
use crate::openapi::describe::describe;
use crate::routes::{self, Route, ServedBy, Verb};

/// The handlers of these routes ignore the request's body.
const WRITES_WITHOUT_BODY: &[&str] = &[
    "/v1/acl/token/onetime",
    "/v1/agent/force-leave",
    "/v1/agent/join",
    "/v1/agent/program/download",
    "/v1/agent/restrict-local",
    "/v1/agent/servers",
    "/v1/alerts/channel/{name}/test",
    "/v1/allocation/{id}/stop",
    "/v1/batch/{id}/cancel",
    "/v1/client/allocation/{id}/gc",
    "/v1/client/gc",
    "/v1/client/images/prune",
    "/v1/deployment/fail/{id}",
    "/v1/deployment/skip-windows/{id}",
    "/v1/deployment/skip-windows/{id}/{site}",
    "/v1/deployment/unblock/{id}",
    "/v1/ingress/addresses/resume",
    "/v1/ingress/retry/{host}",
    "/v1/job/{*id}/periodic/force",
    "/v1/job/{*id}/restart/cancel",
    "/v1/job/{*id}/restart/continue",
    "/v1/job/{*id}/retry",
    "/v1/node/{id}/evaluate",
    "/v1/node/{id}/maintenance",
    "/v1/node/{id}/purge",
    "/v1/operator/backup/run",
    "/v1/operator/ca/rotate",
    "/v1/operator/keyring/rotate",
    "/v1/operator/raft/transfer-leadership",
    "/v1/operator/token/rotate",
    "/v1/project/{name}/release/{id}/cancel",
    "/v1/run/{*id}/cancel",
    "/v1/source/{name}/pause",
    "/v1/source/{name}/resume",
    "/v1/source/{name}/sync",
    "/v1/site/{name}/close",
    "/v1/system/gc",
    "/v1/system/reconcile/summaries",
    "/v1/volume/host/{id}/backup",
    "/v1/volume/host/{id}/local-snapshots",
    "/v1/volume/host/{id}/recover",
];

/// These routes open a WebSocket, or are writes that Nomad's clients send as GET.
const READS_WITHOUT_BODY: &[&str] =
    &["/v1/client/allocation/{id}/exec", "/v1/client/allocation/{id}/gc", "/v1/client/exec", "/v1/client/gc", "/v1/job/{*id}/action"];

fn assert_listed(listed: &[&str], selects: impl Fn(&Route) -> bool) {
    let listed: BTreeSet<&str> = listed.iter().copied().collect();
    let found: BTreeSet<&str> = routes::all().filter(|route| selects(route)).map(|route| route.template).collect();
    let differences: Vec<_> = found.symmetric_difference(&listed).collect();
    assert!(differences.is_empty(), "a route either names the type of its body, or is in this test's list: {differences:?}");
}

#[test]
fn every_write_describes_its_request_body() {
    assert_listed(WRITES_WITHOUT_BODY, |route| route.verb == Verb::Put && route.documented.body.is_none());
}

#[test]
fn every_read_describes_its_response_body() {
    assert_listed(READS_WITHOUT_BODY, |route| route.verb == Verb::Get && route.documented.response.is_none());
}

/// The required fields of a request body or a response.
fn required_fields<'a>(document: &'a Value, body: &Value) -> Vec<&'a str> {
    let Some(reference) = body["content"]["application/json"]["schema"]["$ref"].as_str() else { return Vec::new() };
    let schema = document.pointer(reference.trim_start_matches('#')).unwrap();
    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Sends a body to a new world, and lists where the response contradicts the document. Returns whether the request has succeeded.
async fn check_write(document: &Value, route: &Route, sent: Option<&Value>, problems: &mut Vec<String>) -> bool {
    let (world, path) = populated().await;
    let method = method_of(route.verb);
    let name = format!("{method} {}", route.template);
    let operation = &document["paths"][route.documented_path()][method.as_str().to_lowercase()];
    let request = &operation["requestBody"];
    let reply = world.send(method, &path(route), sent.map_or_else(String::new, Value::to_string)).await;
    // A drain takes the parameter `enable` instead of a body.
    let needs_body = reply.text == "Request body is empty" && route.template != "/v1/node/{id}/drain";
    if reply.status == StatusCode::BAD_REQUEST && needs_body && request["required"] != true {
        problems.push(format!("{name} needs a body"));
    }
    if !reply.status.is_success() {
        return false;
    }
    if sent.is_none() && request["content"]["application/json"].is_object() && request["required"] != false {
        problems.push(format!("{name} needs no body"));
    }
    for field in required_fields(document, request) {
        if sent.is_some_and(|sent| sent.get(field).is_none()) {
            problems.push(format!("{name} does not need {field}"));
        }
    }
    let response = &operation["responses"][reply.status.as_str()];
    if !response.is_object() {
        problems.push(format!("{name} has the undocumented status {}", reply.status));
    }
    for field in required_fields(document, response) {
        if reply.json().get(field).is_none() {
            problems.push(format!("the response to {name} lacks {field}"));
        }
    }
    true
}

#[tokio::test]
async fn writes_need_and_return_what_the_document_says() {
    let document = describe();
    let (world, _) = populated().await;
    let job = world.get("/v1/job/web").await.json();
    let bodies = [None, Some(json!({})), Some(json!({ "Job": job }))];
    let mut succeeded = 0;
    let mut problems = Vec::new();
    for route in routes::all().filter(|route| route.verb != Verb::Get && matches!(route.served_by, ServedBy::Server | ServedBy::Leader)) {
        for body in &bodies {
            succeeded += usize::from(Box::pin(check_write(&document, route, body.as_ref(), &mut problems)).await);
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
    assert!(succeeded >= 20, "only {succeeded} requests succeeded");
}
