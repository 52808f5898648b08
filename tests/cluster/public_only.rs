//! Tests networks with `public_only`, which previews have, on machines with public addresses.

use std::fs;
use std::net::TcpListener;

use pannier_kit::cluster::Cluster;
use pannier_kit::containers::{can_run, write_image};
use pannier_kit::scripts::{CONTAINER, Script};
use serde_json::json;

const OWN_NODE: &str = "203.0.113.1";
const OTHER_NODE: &str = "203.0.113.2";
const STRANGER: &str = "203.0.113.3";
/// The machine `outside` answers at these two, like a router of the provider.
const BEHIND_NAT: &str = "203.0.113.4";
const FLOATING: &str = "203.0.113.5";

/// Gives the machine the addresses, and accepts connections to its port 8000.
fn serve_at(cluster: &mut Cluster, name: &str, addresses: &[&str]) {
    let machine = cluster.machine(name);
    for address in addresses {
        machine.network().ip(&format!("address add {address}/24 dev eth0"));
    }
    let listener = machine.inside(|| TcpListener::bind("0.0.0.0:8000")).expect("a port");
    std::thread::spawn(move || listener.incoming().for_each(drop));
}

fn reaches(cluster: &Cluster, job: &str, address: &str) -> bool {
    // The time limit is only for the handshake, which the kernel completes even under load.
    let script = format!("busybox nc -w 3 {address} 8000 -e /bin/busybox true 2>/dev/null && echo reached; true");
    cluster.cli("s1", &["alloc", "exec", "-job", job, "sh", "-c", &script]).contains("reached")
}

#[test]
fn a_public_only_network_reaches_no_address_of_the_cluster() {
    if !can_run(&["busybox", "nft"]) {
        return;
    }
    let Some(mut cluster) = Cluster::new("public", &["s1", "c1", "c2", "outside"]) else { return };
    serve_at(&mut cluster, "c1", &[OWN_NODE]);
    serve_at(&mut cluster, "c2", &[OTHER_NODE]);
    serve_at(&mut cluster, "outside", &[STRANGER, BEHIND_NAT, FLOATING]);
    cluster.configure("server { heartbeat_grace = \"5m\" }");
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let directory = tempfile::tempdir().expect("a directory");
    let [image, file] = ["image.tar", "job.hcl"].map(|name| directory.path().join(name).display().to_string());
    write_image(image.as_ref(), "example/shell:1", &json!({}));
    cluster.cli("s1", &["image", "import", "-node", &cluster.node_id("c1"), &image]);
    for (job, is_public_only) in [("ordinary", false), ("preview", true)] {
        let config = format!("network {{\n name = \"{job}\"\n public_only = {is_public_only}\n }}");
        let group = "network {\n mode = \"bridge\"\n }\n constraint {\n attribute = \"${node.unique.name}\"\n value = \"c1\"\n }";
        fs::write(&file, Script { config: &config, group, ..CONTAINER }.job(job, "exec sleep 3600")).expect("written");
        cluster.cli("s1", &["job", "run", "-detach", &file]);
        cluster.wait("the container", |cluster| cluster.running(job).len() == 1);
    }
    cluster.wait("access to the internet", |cluster| reaches(cluster, "preview", STRANGER));
    for address in [OWN_NODE, OTHER_NODE] {
        assert!(reaches(&cluster, "ordinary", address), "{address}");
        assert!(!reaches(&cluster, "preview", address), "{address}");
    }

    assert!(reaches(&cluster, "preview", FLOATING));
    let (status, text) = cluster.agent("s1").request("PUT", &format!("/v1/ingress/address/{FLOATING}"), Some(&json!({})));
    assert_eq!(status, 200, "{text}");
    cluster.wait("the floating address to be blocked", |cluster| !reaches(cluster, "preview", FLOATING));

    // A restarted agent goes on following the addresses.
    assert!(reaches(&cluster, "preview", BEHIND_NAT));
    cluster.kill("c1");
    cluster.start("c1");
    let stats = format!("/v1/client/stats?node_id={}", cluster.node_id("c1"));
    cluster.wait("the agent", |cluster| cluster.agent("s1").try_get(&stats).is_some_and(|(status, _)| status == 200));
    cluster.cli("s1", &["node", "meta", "apply", "-node-id", &cluster.node_id("c2"), &format!("public_addresses={BEHIND_NAT}")]);
    cluster.wait("the address of the NAT to be blocked", |cluster| !reaches(cluster, "preview", BEHIND_NAT));
    assert!(reaches(&cluster, "preview", STRANGER));
}
