//! The example `patroni.nomad.hcl`, with Debian's Patroni and Postgres.

use std::time::Duration;

use pannier_kit::cluster::Cluster;
use pannier_kit::patroni::{PASSWORD, PORT, Patroni};
use pannier_kit::wait::comes_true_within;
use serde_json::Value;

#[test]
fn no_confirmed_transaction_is_lost_with_the_primary_and_the_keys_belong_to_the_job() {
    let Some(mut site) = Patroni::start("patroni") else { return };
    let client = site.writer(PORT);
    client.wait_acknowledged(5);
    let old = site.primary();
    let stored = || site.connection(PORT)("select rolpassword from pg_authid where rolname = 'replicator'");
    let before = stored();
    site.cluster
        .cli(&old, &["var", "put", "-force", "nomad/jobs/patroni", &format!("password={PASSWORD}"), "replication_password=it's new"]);
    assert!(comes_true_within(Duration::from_secs(60), || stored().is_some_and(|now| Some(now) != before)), "{}", site.logs());
    client.wait_acknowledged(5);
    site.cluster.cut_power(&old);
    site.wait_for_successor(&old);
    client.wait_acknowledged(5);
    site.cluster.start(&old);
    site.wait_for_replicas();

    let primary = site.primary();
    site.cluster.wait("healthy servers", |cluster| cluster.get("/v1/operator/autopilot/health")["Healthy"] == true);
    assert!(site.cluster.cli(&old, &["node", "maintenance", &primary]).contains("can be switched off"));
    client.wait_acknowledged(5);
    site.cluster.cli(&old, &["node", "maintenance", "-end", &primary]);
    site.wait_for_replicas();
    let record = client.stop();
    assert_eq!(record.lost(&site.stored()), Vec::<&str>::new());
    let cluster = &mut site.cluster;
    cluster.wait("no problem, although two instances fail a check", |cluster| !cluster.cli(&old, &["status"]).contains("unhealthy"));

    let request = |cluster: &Cluster, arguments: &[&str]| {
        cluster.curl(&old, &[&["-s", "-w", "%{http_code}", "http://127.0.0.1:8500/v1/kv/service/postgres/leader"], arguments].concat())
    };
    assert_eq!(request(cluster, &[]), "404");
    assert!(request(cluster, &["-X", "DELETE"]).ends_with("403") && request(cluster, &["-H", "X-Consul-Token: a.b.c"]).ends_with("403"));
    let script = "curl -s -H \"X-Consul-Token: $NOMAD_TOKEN\" -w %{http_code} 127.0.0.1:8500/v1/kv/service/postgres/leader; exec sleep 999";
    let task = serde_json::json!({"Name": "t", "Driver": "raw_exec", "Identity": {"Env": true}, "Config": {"command": "sh", "args": ["-c", script]}, "Resources": {"MemoryMB": 32}});
    let job: Value = serde_json::json!({"Job": {"ID": "other", "Datacenters": ["*"], "TaskGroups": [{"Name": "g", "Tasks": [task]}]}});
    assert_eq!(cluster.agent(&old).request("PUT", "/v1/jobs", Some(&job)).0, 200);
    cluster.wait("another job to see no key", |cluster| {
        cluster.running("other").len() == 1 && cluster.cli(&old, &["alloc", "logs", "-job", "other"]) == "404"
    });
}
