//! Paths between three nodes, two of them behind their own NAT.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use pannier_kit::cluster::{Cluster, Ports};
use pannier_kit::namespace::Namespace;

use serde_json::Value;

use super::{ROUTED, SITE, enable, is_possible, run, service, status_of, wait_for_site};

const PORT: u16 = 5000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The network of an allocation whose service has [`PORT`].
struct Allocation {
    namespace: Namespace,
    address: Ipv4Addr,
}

impl Allocation {
    fn on(cluster: &mut Cluster, node: &str) -> Self {
        run(cluster, node, node, &service(node, PORT, ""), "exec sleep 1000");
        let pid = cluster.agent(node).task_pids().pop().expect("a task");
        let namespace = Namespace::open(format!("/proc/{pid}/ns/net"));
        let mut allocation = Self { namespace, address: Ipv4Addr::UNSPECIFIED };
        let interfaces = allocation.namespace.run(|| pannier::util::interfaces::list().expect("interfaces"));
        let own =
            interfaces.iter().filter(|interface| !interface.is_loopback).find_map(|interface| interface.ip().to_string().parse().ok());
        allocation.address = own.expect("an address");
        allocation
    }

    /// This allocation's end of a new connection, and the other one.
    fn connect(&self, cluster: &mut Cluster, other: &Self) -> [TcpStream; 2] {
        let listener = other.namespace.run(|| TcpListener::bind((other.address, PORT)).expect("the port is free"));
        let mut client = None;
        cluster.wait("a connection", |_| {
            client = self.namespace.run(|| TcpStream::connect_timeout(&(other.address, PORT).into(), TIMEOUT).ok());
            client.is_some()
        });
        [client.expect("it is connected"), listener.accept().expect("it arrives").0]
    }
}

/// Sends 10 MB each way, and compares them. `halfway` is called in the middle of the first direction.
fn transfer([one, two]: &[TcpStream; 2], halfway: impl FnOnce()) {
    let (sent, mut halfway) = ((0..250).collect::<Vec<u8>>().repeat(40_000), Some(halfway));
    for (mut from, mut to) in [(one, two), (two, one)] {
        to.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let mut received = vec![0; sent.len()];
        thread::scope(|scope| {
            let sent = &sent;
            scope.spawn(move || from.write_all(sent).expect("all is sent"));
            for half in received.chunks_mut(sent.len() / 2) {
                to.read_exact(half).inspect_err(|_| drop(from.shutdown(Shutdown::Both))).expect("all arrives");
                if let Some(halfway) = halfway.take() {
                    halfway();
                }
            }
        });
        assert!(received == sent);
    }
}

fn peer(cluster: &Cluster, node: &str, name: &str) -> Value {
    let status = status_of(cluster, node);
    status["Peers"].as_array().into_iter().flatten().find(|peer| peer["Name"] == name).cloned().unwrap_or_default()
}

fn wait_for_path(cluster: &mut Cluster, node: &str, name: &str, path: &str) {
    cluster.wait(&format!("a {path} path from {node} to {name}"), |cluster| peer(cluster, node, name)["Path"] == path);
}

#[test]
fn nodes_behind_nat_connect_directly_or_through_a_server_until_they_are_removed() {
    let Some(mut cluster) = is_possible().then(|| Cluster::new("nat", &["s1", "c1", "c2", "c3"])).flatten() else { return };
    cluster.put_behind_nat("c2", Ports::Kept);
    cluster.put_behind_nat("c3", Ports::Random);
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2", "c3"]);
    enable(&mut cluster);
    let [open, edge, strict] = ["c1", "c2", "c3"].map(|node| Allocation::on(&mut cluster, node));
    for (node, name, path) in [("c1", "c2", "direct"), ("c1", "c3", "direct"), ("c2", "c3", "relay"), ("c3", "c2", "relay")] {
        wait_for_path(&mut cluster, node, name, path);
    }
    let relayed = edge.connect(&mut cluster, &strict);
    transfer(&relayed, || ());

    // The second half passes without an agent on that node.
    let direct = open.connect(&mut cluster, &edge);
    transfer(&direct, || cluster.kill("c2"));
    transfer(&direct, || cluster.start("c2"));
    transfer(&relayed, || ());

    let from_edge = edge.connect(&mut cluster, &open);
    transfer(&from_edge, || cluster.renumber_nat("c2", "10.77.0.200"));
    cluster.wait("the new address", |cluster| peer(cluster, "c1", "c2")["Endpoint"] == "10.77.0.200:4649");

    // The tunnel of a removed node runs on with its session.
    let removed = strict.connect(&mut cluster, &open);
    cluster.kill("c3");
    transfer(&removed, || ());
    cluster.wait("the node to be down", |cluster| cluster.node_status("c3") == "down");
    cluster.cli("s1", &["node", "purge", &cluster.node_id("c3")]);
    cluster.wait("the peer to be dropped", |cluster| peer(cluster, "c1", "c3").is_null() && !peer(cluster, "c1", "c2").is_null());
    let [mut sender, mut receiver] = removed;
    sender.write_all(b"still here").expect("it is sent");
    receiver.set_read_timeout(Some(Duration::from_secs(1))).expect("a socket");
    assert_eq!(receiver.read(&mut [0; 16]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}

#[test]
fn the_ingress_reaches_a_node_behind_nat_and_the_relay_outlives_its_server() {
    let servers = ["s1", "s2", "s3"];
    let Some(mut cluster) = is_possible().then(|| Cluster::new("relay", &["s1", "s2", "s3", "c1", "c2", "c3"])).flatten() else { return };
    for node in ["c2", "c3"] {
        cluster.put_behind_nat(node, Ports::Random);
    }
    // As on many distributions.
    for node in ["c1", "c2", "c3"] {
        let mut shell = cluster.agent(node).within("sh");
        assert!(shell.args(["-c", "echo 2 > /proc/sys/net/ipv4/conf/all/rp_filter"]).status().expect("a shell").success());
    }
    // A node whose server dies must keep its allocations, also on a busy machine.
    cluster.configure("server {\n heartbeat_grace = \"120s\"\n}\n");
    cluster.form();
    cluster.join_clients(&["c2", "c3"]);
    cluster.configure("ingress {\n enabled = true\n}\n");
    cluster.join_clients(&["c1"]);
    enable(&mut cluster);
    let [one, two] = ["c2", "c3"].map(|node| Allocation::on(&mut cluster, node));
    run(&mut cluster, "site", "c3", &service("site", 8080, ROUTED), SITE);
    wait_for_site(&mut cluster);

    // The status does not wait until the path counts as dead.
    cluster.wait("an answer to a ping", |cluster| !peer(cluster, "c1", "c2")["RoundTrip"].is_null());
    let block = "add table ip blocked; add chain ip blocked in { type filter hook prerouting priority -400; }; \
                 add rule ip blocked in iifname eth0 udp dport 4649 drop";
    assert!(cluster.agent("c1").within("nft").arg(block).status().expect("nft runs").success());
    assert_ne!(peer(&cluster, "c1", "c2")["Path"], "direct");

    wait_for_path(&mut cluster, "c2", "c3", "relay");
    let relayed = one.connect(&mut cluster, &two);
    transfer(&relayed, || ());
    let received = |server: &&str| {
        let link = cluster.agent(server).within("ip").args(["-j", "-s", "link", "show", "eth0"]).output().expect("ip runs").stdout;
        serde_json::from_slice::<Value>(&link).expect("JSON")[0]["stats64"]["rx"]["bytes"].as_u64().expect("a number")
    };
    let relay = servers.into_iter().max_by_key(received).expect("a server");
    assert!(received(&relay) > 10_000_000);
    // The machine dies without closing its connections.
    transfer(&relayed, || {
        cluster.cut_off(relay);
        cluster.kill(relay);
    });

    // Meanwhile, the ingress has got the relay, too.
    wait_for_site(&mut cluster);
}
