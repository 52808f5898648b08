//! Which series `/v1/metrics` has.

use std::collections::BTreeSet;

use super::World;
use pannier_auth::{Loopback, Principal};
use pannier_model::{AllocId, Job, JobType, NodeId, fixtures};
use pannier_wire::types::operator::MetricsSummary;

fn launch(world: &World, parent: &str, suffix: &str, seed: u128) {
    let job = world.register(Job { parent_id: Some(parent.into()), ..fixtures::job(&format!("{parent}/{suffix}"), JobType::Batch, 1) });
    world.place(&job, 1, 1, seed);
}

#[tokio::test]
async fn runs_are_counted_on_their_parent() {
    let world = World::new();
    world.node(1);
    let parameterized =
        pannier_model::job::Parameterized { payload: "optional".into(), meta_required: vec![], meta_optional: vec![], max_running: None };
    world.register(Job { parameterized: Some(parameterized), ..fixtures::job("report", JobType::Batch, 1) });
    let sizes = async || {
        let lines = world.get("/v1/metrics?format=prometheus").await.text.lines().count();
        (lines, world.get("/v1/metrics").await.json()["Gauges"].as_array().unwrap().len())
    };
    launch(&world, "report", "dispatch-1", 100);
    let with_one_run = sizes().await;
    launch(&world, "report", "dispatch-2", 200);
    launch(&world, "report/dispatch-2", "periodic-1", 300);
    assert_eq!(sizes().await, with_one_run);
    let text = world.get("/v1/metrics?format=prometheus").await.text;
    let series = r#"nomad_nomad_job_summary_starting{job="report",namespace="default",task_group="web",parent_id="report"} 3"#;
    assert!(text.lines().any(|line| line == series), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_series_needs_the_right_to_list_each_object_that_it_names() {
    let world = World::new();
    world.service("web");
    world.service("shop-1");
    let (node, allocation) = (NodeId(1).to_string(), AllocId(1).to_string());
    let registry = &world.context.metrics;
    registry.gauge("of.node", &[("node_id", &node)]);
    registry.counter("of.namespace", &[("namespace", "other")]);
    registry.timing("of.allocation", &[("alloc_id", &allocation), ("job", "shop-1"), ("namespace", "default"), ("node_id", &node)]);
    let route = crate::routes::all().find(|route| route.template == "/v1/metrics").unwrap();
    // The series above by their names, and the others by their jobs.
    let seen = async |principal: Principal| -> Vec<String> {
        let summary: MetricsSummary =
            serde_json::from_str(&super::visibility::response(&world, route, principal, "").await.unwrap()).unwrap();
        assert!(summary.gauges.iter().any(|gauge| gauge.name == "nomad.raft.peers"));
        let gauges = summary.gauges.into_iter().map(|gauge| (gauge.name, gauge.labels));
        let all = gauges.chain(summary.counters.into_iter().chain(summary.samples).map(|value| (value.name, value.labels)));
        let names = all.filter_map(|(name, labels)| if name.starts_with("of.") { Some(name) } else { labels.get("job").cloned() });
        names.collect::<BTreeSet<_>>().into_iter().collect()
    };
    for principal in [Principal::Root, Principal::Loopback(Loopback::Monitoring), Principal::Loopback(Loopback::Unverified)] {
        assert_eq!(seen(principal).await, ["of.allocation", "of.namespace", "of.node", "shop-1", "web"]);
    }
    let (shop, nodes) = ("namespace \"default\" {\n job \"shop-*\" { policy = \"read\" }\n}\n", r#"node { policy = "read" }"#);
    let with = |rules: &str| Principal::with_rules(rules).unwrap();
    assert_eq!(seen(with(shop)).await, ["shop-1"]);
    assert_eq!(seen(with(nodes)).await, ["of.node"]);
    assert_eq!(seen(with(&format!("{shop}{nodes}"))).await, ["of.allocation", "of.node", "shop-1"]);
    assert_eq!(seen(with(r#"namespace "other" { policy = "read" }"#)).await, ["of.namespace"]);
}
