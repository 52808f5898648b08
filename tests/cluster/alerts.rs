//! Alerts while the leader's machine dies and comes back.

use pannier_kit::cluster::Cluster;
use pannier_kit::webhook::Webhook;
use serde_json::json;

const MACHINES: [&str; 3] = ["s1", "s2", "s3"];

fn run_on(cluster: &Cluster, id: &str, node: &str) {
    let task = json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sleep", "args": ["1000"]}});
    let constraint = json!({"LTarget": "${node.unique.name}", "Operand": "=", "RTarget": node});
    let job = json!({"Job": {"ID": id, "Datacenters": ["*"], "Constraints": [constraint], "TaskGroups": [{"Name": "g", "Tasks": [task]}]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
}

#[test]
fn a_new_leader_sends_what_is_missing_and_reports_the_dead_machine() {
    let Some(mut cluster) = Cluster::new("alerts", &MACHINES) else { return };
    cluster.configure("server { enabled = true }\nclient { enabled = true }\n");
    cluster.form();
    let webhook = Webhook::default();
    MACHINES.iter().for_each(|name| webhook.listen_at(cluster.agent(name), 8099));
    let count = |status: &str, kind: &str, name: &str| {
        webhook.alerts("/").iter().filter(|alert| alert["Status"] == status && alert["Kind"] == kind && alert["Name"] == name).count()
    };
    let leader = cluster.leader();
    run_on(&cluster, "web", &leader);
    cluster.wait("the job", |cluster| cluster.running("web").len() == 1);
    cluster.cli("s1", &["alert", "channel", "add", "ops", "-webhook", "http://127.0.0.1:8099/", "-wait", "2s"]);
    run_on(&cluster, "sent", "nowhere");
    cluster.wait("the first alert", |cluster| {
        cluster.cli("s1", &["alert", "list"]).lines().any(|line| line.starts_with("Job sent") && line.contains("sent to"))
    });
    webhook.refuse_with(503);
    run_on(&cluster, "unsent", "nowhere");
    cluster.wait("the failure", |cluster| cluster.cli("s1", &["alert", "channel", "list"]).contains("status 503"));

    cluster.kill(&leader);
    webhook.refuse_with(0);
    cluster.wait("the dead machine", |_| count("firing", "node-down", &leader) > 0 && count("firing", "quorum-at-risk", "") > 0);
    let dead = webhook.alerts("/").into_iter().find(|alert| alert["Kind"] == "node-down").expect("the alert");
    assert_eq!(dead["Jobs"], json!([{"Namespace": "default", "ID": "web"}]));
    cluster.start(&leader);
    cluster.wait("its return", |_| count("resolved", "node-down", &leader) > 0);
    assert_eq!(["sent", "unsent"].map(|job| count("firing", "no-capacity", job)), [1, 1]);
    assert_eq!(count("firing", "node-down", &leader), 1);
}
