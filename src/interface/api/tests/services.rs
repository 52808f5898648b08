//! Services and their instances.

use axum::http::{Method, StatusCode};

use super::World;
use pannier_model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
use pannier_model::{AllocClientStatus, AllocationUpdate};
use pannier_state::Command;
use pannier_util::clock::Timestamp;

/// Two instances of `api`, the second one with a failed check.
pub async fn world() -> World {
    let world = World::new();
    world.node(1);
    let job = world.service("web");
    world.place(&job, 1, 2, 7);
    let ids = world.ids("/v1/allocations").await;
    let updates = ids.iter().zip([ServiceStatus::Passing, ServiceStatus::Critical]).map(|(id, status)| {
        let instance = ServiceInstance {
            name: "api".into(),
            task: "".into(),
            port_label: "http".into(),
            address: "10.0.0.7".into(),
            port: 20_000,
            tags: vec![status.name().into()].into(),
            canary_tags: Default::default(),
            meta: Default::default(),
            canary_meta: Default::default(),
            status,
            is_tolerated: false,
            keeps_traffic: false,
            cluster_address: None,
        };
        AllocationUpdate {
            id: id.parse().unwrap(),
            client_status: AllocClientStatus::Running,
            client_description: "".into(),
            task_states: Default::default(),
            health: None,
            at: Timestamp(1),
            endpoints: Endpoints { services: vec![instance], ..Endpoints::default() },
            outputs: Default::default(),
        }
    });
    world.apply(Command::UpdateAllocations { updates: updates.collect(), evaluations: Vec::new(), at: Timestamp(1) });
    world
}

#[tokio::test]
async fn instances_are_found_by_name_health_and_key() {
    let world = world().await;
    let services = world.get("/v1/services").await.json();
    assert_eq!(services[0]["Services"][0], serde_json::json!({ "ServiceName": "api", "Tags": ["critical", "passing"] }));
    assert_eq!(world.get("/v1/services?prefix=ap").await.json()[0]["Services"][0]["ServiceName"], "api");
    assert_eq!(world.get("/v1/services?prefix=other").await.json(), serde_json::json!([]));
    let count = async |query: &str| world.get(&format!("/v1/service/api{query}")).await.json().as_array().unwrap().len();
    assert_eq!((count("").await, count("?health=any").await, count("?health=any&choose=1|a").await), (1, 2, 1));
    let passing = world.get("/v1/service/api").await.json();
    let id = passing[0]["ID"].as_str().unwrap();
    assert!(id.starts_with("_nomad-task-") && id.ends_with("-group-web-api-http"), "{id}");
    assert_eq!((&passing[0]["Address"], &passing[0]["Port"]), (&"10.0.0.7".into(), &20_000.into()));
    assert_eq!(world.get("/v1/service/unknown").await.json(), serde_json::json!([]));
    assert_eq!(world.get("/v1/job/web/services").await.json().as_array().unwrap().len(), 2);

    for (query, text) in [("?choose=2", "Parameter for choose"), ("?health=good", "expected passing")] {
        let refused = world.get(&format!("/v1/service/api{query}")).await;
        assert_eq!(refused.status, StatusCode::BAD_REQUEST);
        assert!(refused.text.contains(text), "{}", refused.text);
    }
    let live = world.send(Method::DELETE, &format!("/v1/service/api/{id}"), "").await;
    assert!(live.status == StatusCode::BAD_REQUEST && live.text.contains("alloc stop"), "{}", live.text);
    assert_eq!(world.send(Method::DELETE, "/v1/service/api/other", "").await.status, StatusCode::NOT_FOUND);
}
