//! Tokens that an operator creates.

use axum::http::{Method, StatusCode};
use serde_json::json;

use super::World;

#[tokio::test]
async fn tokens_are_made_for_what_is_asked_or_refused() {
    let world = World::new();
    let create = async |body: serde_json::Value| world.send(Method::PUT, "/v1/acl/token", body.to_string()).await;
    let made = create(json!({ "Name": "ci", "Type": "client", "Policies": ["read", "submit"], "ExpirationTTL": "8h0m0s" })).await.json();
    assert_eq!((&made["SecretID"], &made["Type"], &made["Policies"]), (&json!("the secret"), &json!("client"), &json!(["submit"])));
    assert_eq!(made["ExpirationTime"], "1970-01-01T08:00:00Z");
    assert_eq!(create(json!({ "Type": "management", "ExpirationTTL": 0 })).await.json()["ExpirationTime"], json!(null));
    for (body, problem) in [
        (json!({ "Type": "client" }), "client token missing policies"),
        (json!({ "Type": "client", "Policies": ["admin"] }), "there is no policy \"admin\""),
        (json!({ "Type": "management", "Policies": ["read"] }), "cannot be associated with policies"),
        (json!({ "Type": "robot" }), "client or management"),
        (json!({ "Policies": ["read"], "ExpirationTTL": "soon" }), "ExpirationTTL"),
    ] {
        let refused = create(body).await;
        assert!(refused.status == StatusCode::BAD_REQUEST && refused.text.contains(problem), "{}", refused.text);
    }
    assert_eq!(world.get("/v1/acl/token/self").await.status, StatusCode::FORBIDDEN, "the request has none");
    assert_eq!(world.get("/v1/acl/token/nobody").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn policies_are_listed_and_stay_as_they_are() {
    let world = World::new();
    let all = world.get("/v1/acl/policies").await.json();
    assert_eq!((&all[0]["Name"], &all[1]["Name"], &all[0]["Rules"]), (&json!("read"), &json!("submit"), &json!(null)));
    assert!(world.get("/v1/acl/policy/read").await.json()["Rules"].as_str().unwrap().contains("policy = \"read\""));
    assert_eq!(world.get("/v1/acl/policy/admin").await.status, StatusCode::NOT_FOUND);
    let refused = world.put("/v1/acl/policy/admin", json!({"Name": "admin", "Rules": ""})).await;
    assert!(refused.status == StatusCode::BAD_REQUEST && refused.text.contains("built in"), "{}", refused.text);
    let refused = world.put("/v1/acl/bootstrap", json!({})).await;
    assert!(refused.status == StatusCode::BAD_REQUEST && refused.text.starts_with("ACL support disabled"), "{}", refused.text);
}
