//! Tests the audit log of a cluster: forwarded requests, the records of nodes, and the view of all servers.

use pannier_kit::cluster::Cluster;
use serde_json::Value;

fn audit(cluster: &Cluster, server: &str, filter: &[&str]) -> Value {
    serde_json::from_str(&cluster.cli(server, &[&["audit", "-json"], filter].concat())).expect("JSON")
}

/// The oldest first.
fn summaries(page: &Value) -> Vec<String> {
    let summary = |record: &Value| {
        let fields = ["Node", "Source", "Operation", "Result"].iter().filter_map(|name| record[name].as_str());
        record["Caller"]["Kind"].as_str().into_iter().chain(fields).collect::<Vec<_>>().join(" ")
    };
    page["Records"].as_array().expect("a list").iter().rev().map(summary).collect()
}

#[test]
fn each_request_is_recorded_once_and_any_server_shows_all_records() {
    let Some(mut cluster) = Cluster::of_servers("audit", &["s1", "s2", "s3", "c1"]) else { return };
    cluster.join_clients(&["c1"]);
    cluster.run_job("web", 1);
    cluster.wait("the job to run", |cluster| cluster.running("web").len() == 1);
    let allocation = cluster.running("web")[0]["ID"].as_str().unwrap().to_owned();
    let (header, node) = (cluster.token_header(), cluster.agent("c1").ip.clone());
    let token = header.rsplit(' ').next().unwrap();

    // A follower forwards to the leader, a node forwards to a server, and the node answers two requests itself.
    let follower = cluster.other_servers(&cluster.leader()).remove(0);
    assert_eq!(cluster.agent(&follower).request("PUT", "/v1/job/web/evaluate", None).0, 200);
    cluster.curl("c1", &["-s", "-X", "PUT", "-H", &header, "http://127.0.0.1:4646/v1/job/web/evaluate"]);
    cluster.curl("c1", &["-s", "-H", "X-Forwarded-For: 192.0.2.7", &format!("http://127.0.0.1:4646/v1/client/fs/ls/{allocation}")]);
    let count = |cluster: &Cluster| summaries(&audit(cluster, "s1", &["-job", "web"])).len();
    cluster.wait("the copy of the denial", |cluster| count(cluster) >= 4);
    cluster.cli("c1", &["alloc", "exec", "-token", token, "-i=false", &allocation, "/bin/true"]);
    cluster.wait("the copy of the command", |cluster| count(cluster) >= 5);
    let expected = [
        "local 127.0.0.1 PUT /v1/jobs ok",
        "local 127.0.0.1 PUT /v1/job/{id}/evaluate ok",
        &format!("operator-token c1 {node} PUT /v1/job/{{id}}/evaluate ok"),
        &format!("anonymous c1 {node} GET /v1/client/fs/ls/{{alloc}} denied"),
        &format!("operator-token c1 {node} GET /v1/client/allocation/{{id}}/exec ok"),
    ];
    for server in ["s1", "s2", "s3"] {
        let page = audit(&cluster, server, &["-job", "web"]);
        assert_eq!(summaries(&page), expected, "{page}");
        assert_eq!(page["Records"][3]["Agent"], follower);
    }

    cluster.kill(&follower);
    let page = audit(&cluster, &cluster.other_servers(&follower)[0], &[]);
    assert_eq!(page["Gaps"][0]["Server"], follower, "{page}");
}
