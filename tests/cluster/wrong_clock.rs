//! What began under a clock that was ahead still ends after the correction.

use std::fs;

use pannier_kit::cluster::Cluster;
use pannier_kit::scripts::{CONTAINER, Script};
use serde_json::{Value, json};

#[test]
fn locks_tokens_silences_and_drains_end() {
    let Some(mut cluster) = Cluster::new("postdated", &["s1"]) else { return };
    cluster.preload();
    cluster.configure("client { enabled = true }");
    cluster.bootstrap("s1");
    let file = cluster.agent("s1").dir().join("job.hcl");
    fs::write(&file, Script { kind: "batch", driver: "raw_exec", ..CONTAINER }.job("long", "exec sleep 1000")).unwrap();
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().unwrap()]);
    cluster.wait("the job", |cluster| cluster.running("long").len() == 1);
    let put = |cluster: &Cluster, path: &str, body: Value| {
        let (header, url) = (cluster.token_header(), format!("http://127.0.0.1:4646{path}"));
        let mut text = cluster.curl("s1", &["-s", "-X", "PUT", "-H", &header, "-w", "%{http_code}", "-d", &body.to_string(), &url]);
        (text.split_off(text.len() - 3).parse::<u16>().unwrap(), text)
    };
    let lock = |cluster: &Cluster| put(cluster, "/v1/var/a?lock-acquire", json!({"Lock": {"TTL": "10s", "LockDelay": "1s"}}));

    cluster.set_clock("s1", 2 * 86_400);
    let (status, text) = lock(&cluster);
    assert_eq!(status, 200, "{text}");
    assert_eq!(put(&cluster, "/v1/alerts/silences", json!({"Duration": "1h"})).0, 200);
    let (_, token) = put(&cluster, "/v1/acl/token", json!({"Type": "management", "ExpirationTTL": "1h"}));
    let token: Value = serde_json::from_str(&token).unwrap();
    let read = ["node", "status", "-token", token["SecretID"].as_str().unwrap()];
    cluster.cli("s1", &read);
    cluster.cli("s1", &["node", "drain", "-enable", "-deadline", "10s", "-detach", "s1"]);

    cluster.set_clock("s1", 0);
    assert_eq!(lock(&cluster).0, 409);
    cluster.cli_refused("s1", &read);
    assert_eq!(cluster.get("/v1/alerts/silences"), json!([]));
    cluster.wait("the end of the lock", |cluster| lock(cluster).0 == 200);
    cluster.wait("the deadline of the drain", |cluster| cluster.running("long").is_empty());
}
