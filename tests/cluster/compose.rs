//! Tests a Compose project on several nodes with the cluster network.

use std::fs;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::write_image;
use serde_json::json;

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
        cluster.cli("s1", &["volume", "move", "shop_state"]);
        cluster.wait("the other node", |cluster| cluster.running("shop").first().is_some_and(|row| row["NodeID"] != before));
        let fetch = "for try in 1 2 3 4 5 6 7 8 9 10; do wget -qO- db:8080/row && exit; sleep 1; done; exit 1";
        assert_eq!(compose(&cluster, &["run", "--rm", "-T", "tool", "sh", "-c", fetch]), format!("{text}\n"));
    }
}
