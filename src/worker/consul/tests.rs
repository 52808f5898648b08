use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use futures_util::future::{BoxFuture, ready};
use serde_json::{Value, json};
use tokio::sync::watch;
use tower::ServiceExt as _;

use crate::local::{Registered, RegistrationError};
use crate::{Agent, Catalogue, Instance, Registrant, router};

struct Fixture {
    instances: Mutex<Option<Vec<Instance>>>,
    changes: watch::Sender<u64>,
}

impl Catalogue for Fixture {
    fn services(&self) -> BoxFuture<'_, Option<BTreeMap<String, Vec<String>>>> {
        let instances = self.instances.lock().unwrap().clone();
        Box::pin(ready(instances.map(|found| found.into_iter().map(|instance| (instance.service, instance.tags)).collect())))
    }

    fn instances<'a>(&'a self, service: &'a str) -> BoxFuture<'a, Option<Vec<Instance>>> {
        let instances = self.instances.lock().unwrap().clone();
        Box::pin(ready(instances.map(|found| found.into_iter().filter(|instance| instance.service == service).collect())))
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

fn instance(id: &str, status: &str) -> Instance {
    Instance {
        id: id.to_owned(),
        service: "web".to_owned(),
        tags: vec!["urlprefix-/".to_owned()],
        address: "10.0.0.5".to_owned(),
        port: 8080,
        status: status.to_owned(),
        datacenter: "dc1".to_owned(),
        node: "node-1".to_owned(),
        ..Instance::default()
    }
}

struct World {
    router: axum::Router,
    catalogue: Arc<Fixture>,
}

impl World {
    fn new() -> Self {
        let instances = Mutex::new(Some(vec![instance("b", "passing"), instance("a", "critical")]));
        let catalogue = Arc::new(Fixture { instances, changes: watch::Sender::new(0) });
        let agent = Agent { datacenter: "dc1".to_owned(), node: "node-1".to_owned(), ..Agent::default() };
        Self { router: router(agent, Arc::clone(&catalogue) as _), catalogue }
    }

    async fn send(&self, method: &str, path: &str, body: Value) -> (StatusCode, u64, Value) {
        let request = Request::builder().method(method).uri(path).body(Body::from(body.to_string())).unwrap();
        let response = self.router.clone().oneshot(request).await.unwrap();
        let index = response.headers().get("x-consul-index").map_or(0, |value| value.to_str().unwrap().parse().unwrap());
        let status = response.status();
        let bytes = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, index, serde_json::from_slice(&bytes).unwrap_or_else(|_| json!(String::from_utf8_lossy(&bytes))))
    }

    async fn get(&self, path: &str) -> Value {
        self.send("GET", path, Value::Null).await.2
    }
}

#[tokio::test]
async fn services_are_found_as_load_balancers_ask_for_them() {
    let world = World::new();
    assert_eq!(world.get("/v1/agent/self").await["Config"]["Datacenter"], "dc1");
    assert_eq!(world.get("/v1/catalog/services").await, json!({ "web": ["urlprefix-/"] }));
    let (catalogue, health) = (world.get("/v1/catalog/service/web").await, world.get("/v1/health/service/web").await);
    for (position, id) in ["a", "b"].into_iter().enumerate() {
        assert_eq!((&catalogue[position]["ServiceID"], &health[position]["Service"]["ID"]), (&json!(id), &json!(id)));
    }
    assert_eq!(health[0]["Checks"][0]["Status"], "critical");
    assert_eq!(world.get("/v1/health/service/web?passing=1&tag=urlprefix-/").await.as_array().unwrap().len(), 1);
    assert_eq!(world.get("/v1/health/service/web?tag=x").await, json!([]));
    assert_eq!(world.get("/v1/health/service/none").await, json!([]));
    assert_eq!(world.get("/v1/health/state/any").await.as_array().unwrap().len(), 2);
    assert_eq!(world.get("/v1/health/state/critical").await[0]["ServiceID"], "a");
    assert_eq!(world.send("GET", "/v1/health/service/web?filter=x", Value::Null).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(world.send("GET", "/v1/acl/tokens", Value::Null).await.0, StatusCode::NOT_FOUND);
    *world.catalogue.instances.lock().unwrap() = None;
    assert_eq!(world.send("GET", "/v1/catalog/services", Value::Null).await.0, StatusCode::INTERNAL_SERVER_ERROR);
}

#[tokio::test]
async fn a_query_waits_for_another_response() {
    let world = World::new();
    let (_, index, _) = world.send("GET", "/v1/health/service/web", Value::Null).await;
    assert!(index > 0 && index < 1 << 53);
    // The query does not end when something else changes. Without any change it ends after the wait time.
    world.catalogue.changes.send_modify(|count| *count += 1);
    let (_, same, _) = world.send("GET", &format!("/v1/health/service/web?index={index}&wait=50ms"), Value::Null).await;
    assert_eq!(same, index);
    let (status, none, _) = world.send("GET", "/v1/kv/fabio/config", Value::Null).await;
    assert_eq!(status, StatusCode::NOT_FOUND);

    let path = format!("/v1/health/service/web?index={index}&wait=60s");
    let waiting = world.send("GET", &path, Value::Null);
    let key = format!("/v1/kv/fabio/config?index={none}");
    let forever = world.send("GET", &key, Value::Null);
    tokio::pin!(waiting, forever);
    tokio::select! {
        _ = &mut waiting => panic!("nothing has changed"),
        _ = &mut forever => panic!("there is no such key"),
        () = tokio::time::sleep(Duration::from_millis(50)) => {}
    }
    *world.catalogue.instances.lock().unwrap() = Some(Vec::new());
    world.catalogue.changes.send_modify(|count| *count += 1);
    let (_, other, body) = tokio::time::timeout(Duration::from_secs(5), waiting).await.unwrap();
    assert_ne!(other, index);
    assert_eq!(body, json!([]));
}

#[tokio::test]
async fn a_program_finds_what_it_registered() {
    let world = World::new();
    let service = json!({ "ID": "fabio-1", "Name": "fabio", "Port": 9998, "Tags": null, "Check": { "HTTP": "http://x" } });
    assert_eq!(world.send("PUT", "/v1/agent/service/register", service).await.0, StatusCode::OK);
    assert_eq!(world.get("/v1/agent/services").await["fabio-1"]["Service"], "fabio");
    assert_eq!(world.get("/v1/catalog/service/fabio").await, json!([]), "others are not told");
    assert_eq!(world.send("PUT", "/v1/agent/service/deregister/fabio-1", Value::Null).await.0, StatusCode::OK);
    assert_eq!(world.send("PUT", "/v1/agent/service/deregister/fabio-1", Value::Null).await.0, StatusCode::NOT_FOUND);
    for bad in [json!({}), json!("x")] {
        assert_eq!(world.send("PUT", "/v1/agent/service/register", bad).await.0, StatusCode::BAD_REQUEST);
    }
}

#[test]
fn a_task_changes_only_what_tasks_registered() {
    let registered = Registered::default();
    let (own, other) = (br#"{"Name": "own"}"#, br#"{"Name": "other"}"#);
    registered.add(Registrant::Task, own).unwrap();
    registered.add(Registrant::Operator, other).unwrap();
    assert_eq!(registered.add(Registrant::Task, other), Err(RegistrationError::NotOfTask));
    assert_eq!(registered.remove(Registrant::Task, "other"), Err(RegistrationError::NotOfTask));
    assert_eq!(registered.add(Registrant::Task, own), Ok(()));
    assert_eq!(registered.remove(Registrant::Operator, "own"), Ok(()));
}
