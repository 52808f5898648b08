//! Variables in Nomad's shapes.

use axum::body::Body;
use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use super::World;

const PATH: &str = "/v1/var/nomad/jobs/web";

#[tokio::test]
async fn a_variable_is_written_read_listed_and_deleted() {
    let world = World::new();
    assert_eq!((world.get(PATH).await.status, world.get(PATH).await.text.as_str()), (StatusCode::NOT_FOUND, "variable not found"));
    let written = world.put(PATH, json!({ "Items": { "user": "a" } })).await;
    let index = written.index();
    let row = written.json();
    assert_eq!((&row["Path"], &row["Items"], &row["ModifyIndex"]), (&json!("nomad/jobs/web"), &json!({ "user": "a" }), &json!(index)));
    let read = world.get("/v1/var/nomad%2Fjobs%2Fweb?namespace=default").await;
    assert_eq!((read.index(), read.json()), (index, row.clone()));
    let rows = world.get("/v1/vars?prefix=nomad/").await.json();
    assert_eq!(rows.as_array().unwrap().len(), 1);
    assert_eq!((&rows[0]["Path"], &rows[0]["Items"]), (&row["Path"], &Value::Null));
    assert_eq!(world.get("/v1/vars?prefix=x").await.json(), json!([]));
    assert_eq!(world.get("/v1/vars?namespace=other").await.json(), json!([]));
    for _ in 0..2 {
        assert_eq!(world.send(Method::DELETE, PATH, Body::empty()).await.status, StatusCode::NO_CONTENT);
    }
    assert_eq!(world.get(PATH).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn a_conflict_is_answered_with_what_is_there() {
    let world = World::new();
    let body = json!({ "Items": { "user": "a" } });
    let none = world.put(&format!("{PATH}?cas=5"), body.clone()).await;
    assert_eq!((none.status, &none.json()["ModifyIndex"]), (StatusCode::CONFLICT, &json!(0)));
    let index = world.put(&format!("{PATH}?cas=0"), body.clone()).await.index();
    for cas in [0, index + 1] {
        let reply = world.put(&format!("{PATH}?cas={cas}"), json!({ "Items": { "user": "b" } })).await;
        assert_eq!((reply.status, &reply.json()["Items"]), (StatusCode::CONFLICT, &body["Items"]));
    }
    assert_eq!(world.send(Method::DELETE, &format!("{PATH}?cas=1"), Body::empty()).await.status, StatusCode::CONFLICT);
    assert_eq!(world.put(&format!("{PATH}?cas={index}"), json!({ "Items": { "user": "b" } })).await.status, StatusCode::OK);
}

#[tokio::test]
async fn locks_are_taken_kept_and_given_back() {
    let world = World::new();
    let taken = world.put(&format!("{PATH}?lock-acquire"), json!({ "Lock": { "TTL": "30s" } })).await.json();
    assert_eq!((&taken["Lock"]["TTL"], &taken["Lock"]["LockDelay"], &taken["Items"]), (&json!("30s"), &json!("15s"), &json!({})));
    let lock = json!({ "Lock": { "ID": taken["Lock"]["ID"] } });
    assert_eq!(world.get("/v1/vars").await.json()[0]["Lock"], taken["Lock"]);
    let refused = world.put(PATH, json!({ "Items": { "a": "b" } })).await;
    assert_eq!((refused.status, refused.text.as_str()), (StatusCode::CONFLICT, "attempting to modify locked variable"));
    let other = json!({ "Lock": { "ID": "11111111-1111-4111-8111-111111111111" } });
    assert_eq!(world.put(&format!("{PATH}?lock-acquire"), other).await.status, StatusCode::CONFLICT);
    let mut write = lock.clone();
    write["Items"] = json!({ "a": "b" });
    assert_eq!(world.put(PATH, write).await.status, StatusCode::OK);
    assert_eq!(world.put(&format!("{PATH}?lock-renew"), lock.clone()).await.status, StatusCode::OK);
    let released = world.put(&format!("{PATH}?lock-release"), lock.clone()).await.json();
    assert_eq!((&released["Lock"], &released["Items"]), (&Value::Null, &Value::Null));
    assert_eq!(world.get("/v1/vars").await.json()[0]["Lock"], Value::Null);
    let again = world.put(&format!("{PATH}?lock-renew"), lock).await;
    assert_eq!((again.status, again.text.as_str()), (StatusCode::CONFLICT, "variable doesn't hold a lock"));
}

#[tokio::test]
async fn bad_requests_say_what_is_wrong() {
    let world = World::new();
    for (query, body, text) in [
        ("", json!({}), "variable missing required Items object"),
        ("?lock-renew", json!({}), "missing lock information"),
        ("?lock-acquire", json!({ "Lock": { "TTL": "1s" } }), "a lock's TTL is 10s to 24h"),
        ("?lock-acquire&cas=1", json!({}), "only one of cas, lock-acquire, lock-renew and lock-release can be used at a time"),
        ("", json!({ "Path": "x", "Items": {} }), "the body's path \"x\" is not that of the request"),
        ("?namespace=a", json!({ "Namespace": "b" }), "the body's namespace \"b\" is not that of the request"),
    ] {
        let reply = world.put(&format!("{PATH}{query}"), body).await;
        assert_eq!((reply.status, reply.text.as_str()), (StatusCode::BAD_REQUEST, text));
    }
}

#[tokio::test]
async fn keys_are_listed_without_what_they_are() {
    let world = World::new();
    let rotated = world.put("/v1/operator/keyring/rotate", json!({})).await.json();
    let keys = world.get("/v1/operator/keyring/keys").await.json();
    assert_eq!((&keys[0], &keys[0]["State"]), (&rotated["Key"], &json!("active")));
    let id = keys[0]["KeyID"].as_str().unwrap();
    let refused = world.send(Method::DELETE, &format!("/v1/operator/keyring/key/{id}"), Body::empty()).await;
    assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{}", refused.text);
    assert_eq!(world.send(Method::DELETE, "/v1/operator/keyring/key/x", Body::empty()).await.status, StatusCode::NOT_FOUND);
}
