//! Tests a Compose project on several nodes with the cluster network.

use std::fs;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::write_image;
use serde_json::{Value, json};

use crate::network;

const NODES: [&str; 2] = ["c1", "c2"];

#[test]
fn a_command_reaches_its_services_and_the_volume_of_an_image_follows_a_move() {
    if !network::is_possible() {
        return;
    }
    let Some(mut cluster) = Cluster::new("compose", &["s1", "c1", "c2"]) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let [image, file] = ["image.tar", "compose.yaml"].map(|name| directory.path().join(name).display().to_string());
    write_image(image.as_ref(), "test/box:1", &json!({"Volumes": {"/data": {}}}));
    let db = json!({"image": "test/box:1", "command": "httpd -f -p 8080 -h /data", "stop_signal": "SIGKILL", "volumes": ["state:/state"]});
    let tool = json!({"image": "test/box:1", "profiles": ["tools"]});
    fs::write(&file, json!({"name": "shop", "services": {"db": db, "tool": tool}, "volumes": {"state": {}}}).to_string()).expect("written");
    cluster.bootstrap("s1");
    cluster.join_clients(&NODES);
    network::enable(&mut cluster);
    for node in NODES {
        cluster.cli("s1", &["image", "import", "-node", &cluster.node_id(node), &image]);
    }
    let compose = |cluster: &Cluster, words: &[&str]| cluster.cli("s1", &[&["compose", "-f", &file], words].concat());
    compose(&cluster, &["up", "--wait"]);

    for text in ["first", "second"] {
        compose(&cluster, &["exec", "-T", "db", "sh", "-c", &format!("echo {text} > /data/row")]);
        let before = cluster.running("shop")[0]["NodeID"].clone();
        if text == "second" {
            compose(&cluster, &["stop", "db"]);
        }
        cluster.cli("s1", &["volume", "move", "shop_state"]);
        compose(&cluster, &["start", "db"]);
        cluster.wait("the other node", |cluster| cluster.running("shop").first().is_some_and(|row| row["NodeID"] != before));
        let fetch = "for try in 1 2 3 4 5 6 7 8 9 10; do wget -qO- db:8080/row && exit; sleep 1; done; exit 1";
        assert_eq!(compose(&cluster, &["run", "--rm", "-T", "tool", "sh", "-c", fetch]), format!("{text}\n"));
    }
}

#[test]
fn a_container_that_has_ended_stays_so_in_a_drain_and_its_data_is_awaited() {
    if !network::is_possible() {
        return;
    }
    let Some(mut cluster) = Cluster::new("ended", &["s1", "c1", "c2"]) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let [image, file] = ["image.tar", "compose.yaml"].map(|name| directory.path().join(name).display().to_string());
    write_image(image.as_ref(), "test/box:1", &json!({"Volumes": {"/data": {}}}));
    let service = |script: &str| json!({"image": "test/box:1", "stop_signal": "SIGKILL", "restart": "no", "command": ["sh", "-c", script]});
    let mut services =
        json!({"seed": service("echo run >> /data/runs; cat /data/runs"), "db": service("echo run >> /data/runs; exec sleep 600")});
    services["db"]["restart"] = json!("unless-stopped");
    fs::write(&file, json!({"name": "shop", "services": services}).to_string()).expect("written");
    cluster.bootstrap("s1");
    cluster.join_clients(&NODES);
    for node in NODES {
        cluster.cli("s1", &["image", "import", "-node", &cluster.node_id(node), &image]);
    }
    let compose = |cluster: &Cluster, words: &[&str]| cluster.cli("s1", &[&["compose", "-f", &file], words].concat());
    let have_ended_on = |cluster: &Cluster, node: &str| {
        let rows: Vec<Value> = serde_json::from_str(&compose(cluster, &["ps", "-a", "-json"])).expect("JSON");
        rows.len() == 2 && rows.iter().all(|row| row["State"] == "exited" && row["Node"] == node)
    };
    compose(&cluster, &["up", "--wait"]);
    compose(&cluster, &["stop", "db"]);
    let mut nodes = NODES;
    nodes.sort_by_key(|node| cluster.running("shop")[0]["NodeName"] != *node);
    let [first, second] = nodes;
    cluster.wait("the end of both", |cluster| have_ended_on(cluster, first));

    cluster.cli("s1", &["node", "drain", "-enable", "-yes", &cluster.node_id(first)]);
    cluster.wait("both on the other node", |cluster| have_ended_on(cluster, second));
    let moved = cluster.running("shop").into_iter().find(|row| row["TaskGroup"] == "seed").expect("the seed");
    assert!(!moved["TaskStates"]["seed"]["Events"].to_string().contains("\"Started\""), "{moved}");
    cluster.cut_power(first);
    compose(&cluster, &["start", "db"]);
    let runs = |cluster: &Cluster| compose(cluster, &["exec", "-T", "db", "cat", "/data/runs"]);
    cluster.wait("the data of the first run", |cluster| runs(cluster) == "run\nrun\n");

    cluster.start(first);
    cluster.cli("s1", &["node", "drain", "-disable", "-yes", &cluster.node_id(first)]);
    // A database syncs what it writes.
    compose(&cluster, &["exec", "-T", "db", "busybox", "sync", "/data/runs"]);
    cluster.cut_power(second);
    let explanation = |cluster: &Cluster| cluster.get("/v1/job/shop/explain").to_string();
    cluster.wait("the wait for the node", |cluster| explanation(cluster).contains("the data in the image's VOLUME"));
    assert!(cluster.running("shop").iter().all(|row| row["NodeName"] != first));

    cluster.cli("s1", &["node", "drain", "-enable", "-yes", "-detach", &cluster.node_id(second)]);
    cluster.wait("the report of the loss", |cluster| cluster.get("/v1/alerts").to_string().contains("Job shop has lost data"));
    cluster.start(second);
    let copies = |cluster: &Cluster| cluster.get("/v1/volumes/copies").as_array().cloned().expect("a list");
    cluster.wait("the kept copy", |cluster| {
        cluster.cli("s1", &["system", "gc"]);
        copies(cluster).iter().any(|copy| copy["Name"] == "shop.db.0.data" && copy["NodeName"] == second)
    });
    assert!(copies(&cluster).iter().all(|copy| copy["NodeName"] == second), "the first node has handed its data on");
}
