//! Maintenance of the servers, and snapshot archives.

use axum::body::Body;
use axum::http::{Method, StatusCode};
use serde_json::{Value, json};

use super::World;
use pannier_model::{JobType, fixtures};
use pannier_state::Command;
use pannier_util::clock::Timestamp;
use pannier_wire::archive;

#[tokio::test]
async fn settings_of_the_upkeep_are_changed_only_when_they_are_what_was_seen() {
    let world = World::new();
    let mut config = world.get("/v1/operator/autopilot/configuration").await.json();
    assert_eq!((&config["CleanupDeadServers"], &config["LastContactThreshold"]), (&json!(true), &json!("1s")));
    config["CleanupDeadServers"] = json!(false);
    let path = |cas: u64| format!("/v1/operator/autopilot/configuration?cas={cas}");
    assert_eq!(world.put(&path(99), config.clone()).await.text, "false");
    assert_eq!(world.put(&path(1), config.clone()).await.text, "true");
    let changed = world.get("/v1/operator/autopilot/configuration").await.json();
    assert_eq!(changed["CleanupDeadServers"], json!(false));
    assert!(changed["ModifyIndex"].as_u64() > Some(1));
    config["LastContactThreshold"] = json!("soon");
    let refused = world.put("/v1/operator/autopilot/configuration", config).await;
    assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    assert!(refused.text.contains("LastContactThreshold"), "{}", refused.text);
}

#[tokio::test]
async fn evaluations_are_deleted_by_id_or_filter() {
    let world = World::new();
    for id in ["a", "b", "c"] {
        let job = world.service(id);
        world.apply(Command::DeregisterJob {
            key: job.key.clone(),
            purge: false,
            evaluation: None,
            no_shutdown_delay: false,
            at: Timestamp(1),
            submitter: None,
        });
    }
    let delete = async |body: Value| world.send(Method::DELETE, "/v1/evaluations", body.to_string()).await;
    let ids = world.ids("/v1/evaluations").await;
    assert_eq!(delete(json!({"EvalIDs": [ids[0]]})).await.json()["Count"], 1);
    assert_eq!(delete(json!({"Filter": "JobID == \"b\""})).await.json()["Count"], 1);
    assert_eq!(delete(json!({})).await.status, StatusCode::BAD_REQUEST);
    assert_eq!(delete(json!({"EvalIDs": [ids[0]], "Filter": "JobID == x"})).await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn a_server_tells_of_its_scheduler_and_how_others_join() {
    let world = World::new();
    let schedulers = world.get("/v1/agent/schedulers").await.json();
    assert_eq!((&schedulers["server_id"], &schedulers["schedulers"][0]["status"]), (&json!("one.global"), &json!("Workload")));
    assert_eq!(world.get("/v1/agent/schedulers/config").await.json()["num_schedulers"], 1);
    let joined = world.send(Method::PUT, "/v1/agent/join?address=127.0.0.1&address=10.0.0.9", "").await.json();
    assert_eq!(joined["num_joined"], 1);
    assert!(joined["error"].as_str().unwrap().starts_with("10.0.0.9: a server joins with a token"), "{joined}");
    for (addresses, status) in
        [("address=127.0.0.1:4647", StatusCode::OK), ("address=10.0.0.9", StatusCode::BAD_REQUEST), ("", StatusCode::BAD_REQUEST)]
    {
        assert_eq!(world.send(Method::PUT, &format!("/v1/agent/servers?{addresses}"), "").await.status, status, "{addresses}");
    }
    assert_eq!(world.send(Method::PUT, "/v1/system/reconcile/summaries", "").await.status, StatusCode::OK);
}

#[tokio::test]
async fn namespaces_are_made_honoured_and_deleted() {
    let world = World::new();
    let mut job = crate::jobs::json::to_value(&fixtures::job("web", JobType::Service, 1));
    job["Namespace"] = json!("team-a");
    let refused = world.put("/v1/jobs", json!({"Job": job})).await;
    assert!(refused.text.starts_with("job \"web\" is in nonexistent namespace \"team-a\""), "{}", refused.text);
    assert_eq!(world.put("/v1/namespace", json!({"Name": "no spaces"})).await.status, StatusCode::BAD_REQUEST);
    let made = world.put("/v1/namespace", json!({"Name": "team-a", "Description": "A", "Meta": {"owner": "ada"}})).await;
    assert_eq!(made.status, StatusCode::OK, "{}", made.text);
    assert_eq!(world.get("/v1/namespace/team-a").await.json()["Meta"]["owner"], "ada");
    let all = world.get("/v1/namespaces").await.json();
    assert_eq!((&all[0]["Name"], &all[1]["Name"]), (&json!("default"), &json!("team-a")));
    assert_eq!(world.put("/v1/jobs", json!({"Job": job})).await.status, StatusCode::OK);
    let mut with_defaults = job.clone();
    with_defaults["Namespace"] = json!("default");
    assert_eq!(world.put("/v1/jobs?namespace=team-a", json!({"Job": with_defaults})).await.status, StatusCode::OK);
    assert_eq!(world.get("/v1/jobs").await.json(), json!([]));
    assert_eq!(world.ids("/v1/jobs?namespace=team-a").await, ["web"]);

    let drivers = json!({"DisabledTaskDrivers": ["exec", "mock_driver"], "EnabledNetworkModes": null});
    assert_eq!(world.put("/v1/namespace", json!({"Name": "team-a", "Capabilities": drivers})).await.status, StatusCode::OK);
    assert_eq!(world.get("/v1/namespace/team-a").await.json()["Capabilities"]["DisabledTaskDrivers"], json!(["exec", "mock_driver"]));
    let refused = world.put("/v1/jobs", json!({"Job": job})).await;
    assert!(refused.text.ends_with("is not allowed in namespace \"team-a\""), "{}", refused.text);
    let told = world.put("/v1/validate/job", json!({"Job": job})).await.json();
    assert!(told["Error"].as_str().unwrap().contains("is not allowed in namespace"), "{told}");
    let pools = json!({"Name": "team-a", "NodePoolConfiguration": {"Allowed": ["gpu"], "Denied": ["edge"]}});
    assert_eq!(world.put("/v1/namespace", pools).await.status, StatusCode::BAD_REQUEST);

    let in_use = world.send(Method::DELETE, "/v1/namespace/team-a", "").await;
    assert_eq!((in_use.status, in_use.text.as_str()), (StatusCode::BAD_REQUEST, "namespace \"team-a\" has non-terminal jobs"));
    world.send(Method::DELETE, "/v1/job/web?namespace=team-a&purge=true", "").await;
    assert_eq!(world.send(Method::DELETE, "/v1/namespace/team-a", "").await.status, StatusCode::OK);
    assert_eq!(world.get("/v1/namespace/team-a").await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn metrics_have_nomads_names() {
    let world = World::new();
    world.node(1);
    let job = world.service("web");
    world.place(&job, 1, 2, 7);
    let text = world.get("/v1/metrics?format=prometheus").await.text;
    for line in [
        "nomad_nomad_job_summary_starting{job=\"web\",namespace=\"default\",task_group=\"web\"} 2",
        "nomad_nomad_blocked_evals_total_blocked 0",
        "nomad_nomad_broker_total_ready 1",
        "nomad_nomad_heartbeat_active 1",
        "nomad_nomad_autopilot_healthy 1",
        "nomad_raft_state_leader 1",
        "# HELP nomad_nodes Nodes by status and eligibility",
    ] {
        assert!(text.lines().any(|other| other == line), "{line}: {text}");
    }
}

#[tokio::test]
async fn health_has_nomads_shape_and_a_status_for_probes() {
    let world = World::new();
    let well = world.get("/v1/operator/autopilot/health").await;
    assert_eq!(well.status, StatusCode::OK, "{}", well.text);
    let health = well.json();
    assert_eq!((&health["Healthy"], &health["Leader"], &health["Voters"]), (&json!(true), &json!("1"), &json!(["1", "2"])));
    let server = &health["Servers"][0];
    assert_eq!((&server["SerfStatus"], &server["LastContact"], &server["LastIndex"]), (&json!("alive"), &json!("31ms"), &json!(9)));
    assert_eq!((&server["Version"], &health["Servers"][1]["Version"]), (&json!("0.1.0"), &json!("")), "the second does not answer");
    *world.server.leader.lock().unwrap() = false;
    let unwell = world.get("/v1/operator/autopilot/health").await;
    assert_eq!((unwell.status, &unwell.json()["Healthy"]), (StatusCode::TOO_MANY_REQUESTS, &json!(false)));
}

#[tokio::test]
async fn an_archive_brings_the_state_back_and_a_damaged_one_changes_nothing() {
    let world = World::new();
    world.service("kept");
    let response = world.respond(Method::GET, "/v1/operator/snapshot", Body::empty()).await;
    assert_eq!(response.status(), StatusCode::OK);
    assert!(response.headers()["digest"].to_str().unwrap().starts_with("sha-256="));
    let archive = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let (meta, _) = archive::unpack(&archive).unwrap();
    let before = world.service("later").job_modify_index;
    assert!(meta.index < before);

    let mut damaged = archive.to_vec();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    for (body, reason) in [(damaged, "failed to restore"), (b"junk".to_vec(), "no snapshot archive"), (Vec::new(), "body is empty")] {
        let refused = world.send(Method::PUT, "/v1/operator/snapshot", body).await;
        assert_eq!(refused.status, StatusCode::BAD_REQUEST);
        assert!(refused.text.contains(reason), "{}", refused.text);
    }
    assert_eq!(world.ids("/v1/jobs").await, ["kept", "later"]);

    let restored = world.send(Method::PUT, "/v1/operator/snapshot", archive.to_vec()).await;
    assert_eq!(restored.status, StatusCode::OK, "{}", restored.text);
    assert!(restored.index() > before, "indexes never go back");
    assert_eq!(world.ids("/v1/jobs").await, ["kept"]);
}
