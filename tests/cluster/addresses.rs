//! Machines get other addresses, at a reboot or while they run.

use pannier_kit::cluster::Cluster;

use crate::dead_machines::{addresses, in_catalogue, run_service};

const SERVER: [&str; 4] = ["-server", "-client", "-bind", "0.0.0.0"];

/// Starts `s1` as server and node, without a fixed address.
fn first_machine(test: &str, names: &[&str]) -> Option<Cluster> {
    let mut cluster = Cluster::new(test, names)?;
    // Only the address may be a reason to replace an instance.
    cluster.configure("server { heartbeat_grace = \"5m\" }");
    cluster.launch("s1", &[SERVER.as_slice(), &["-bootstrap"]].concat());
    cluster.wait("the first node", |cluster| cluster.node_status("s1") == "ready");
    Some(cluster)
}

fn wait_for_instances(cluster: &mut Cluster, nodes: &[&str]) {
    cluster.wait("the instances to have the new addresses", |cluster| in_catalogue(cluster, "s1", "web") == addresses(cluster, nodes));
}

#[test]
fn a_single_server_and_its_node_follow_their_addresses() {
    let machines = ["s1", "c1"];
    let Some(mut cluster) = first_machine("lease", &machines) else { return };
    cluster.join_clients(&["c1"]);
    run_service(&mut cluster, "web", &machines);
    let untouched = cluster.agent("s1").task_pids();
    cluster.readdress("c1", "10.77.0.50");
    wait_for_instances(&mut cluster, &machines);
    assert_eq!(cluster.agent("s1").task_pids(), untouched);

    cluster.readdress("s1", "10.77.0.51");
    wait_for_instances(&mut cluster, &machines);
    run_service(&mut cluster, "later", &["c1"]);

    // The node has stored the server's address for its next start.
    cluster.cut_power("c1");
    cluster.readdress("c1", "10.77.0.52");
    cluster.start("c1");
    wait_for_instances(&mut cluster, &machines);

    cluster.cut_power("s1");
    cluster.readdress("s1", "10.77.0.53");
    cluster.launch("s1", &SERVER);
    wait_for_instances(&mut cluster, &machines);
    run_service(&mut cluster, "last", &["c1"]);
}

#[test]
fn one_of_three_servers_follows_its_address() {
    let machines = ["s1", "s2", "s3"];
    let Some(mut cluster) = first_machine("leases", &machines) else { return };
    let (first, token) = (cluster.agent("s1").ip.clone(), cluster.join_token("server", &["-uses", "2"]));
    for name in ["s2", "s3"] {
        // As after `install -subnet`.
        let own = cluster.agent(name).ip.clone();
        cluster.launch(
            name,
            &[SERVER.as_slice(), &["-advertise", &own, "-network-interface", "eth0", "-join", &first, "-token", &token]].concat(),
        );
    }
    cluster.wait_voters(3);
    cluster.wait("the nodes", |cluster| machines.iter().all(|name| cluster.node_status(name) == "ready"));
    run_service(&mut cluster, "web", &machines);
    for (name, address, reboots) in [("s1", "10.77.0.51", false), ("s2", "10.77.0.52", true), ("s3", "10.77.0.53", false)] {
        if reboots {
            cluster.cut_power(name);
        }
        cluster.readdress(name, address);
        if reboots {
            cluster.launch(name, &SERVER);
        }
        wait_for_instances(&mut cluster, &machines);
        cluster.wait("three healthy servers", |cluster| {
            let health = cluster.get("/v1/operator/autopilot/health");
            health["FailureTolerance"] == 1 && health["Servers"].to_string().contains(address)
        });
    }
}

#[test]
fn machines_in_one_subnet_find_each_other_when_all_addresses_change() {
    let Some(mut cluster) = Cluster::new("subnet", &["s1", "s2", "s3"]) else { return };
    cluster.form();
    cluster.add("c1");
    cluster.join_clients(&["c1"]);
    let machines = ["s1", "s2", "s3", "c1"];
    machines.iter().for_each(|name| cluster.kill(name));
    for (name, number) in machines.iter().zip(101..) {
        cluster.readdress(name, &format!("10.77.0.{number}"));
    }
    cluster.start("s1");
    cluster.wait("its API", |cluster| cluster.agent("s1").request("GET", "/v1/status/peers", None).0 == 200);
    let advice = cluster.cli_refused("s1", &["namespace", "list"]);
    assert!(advice.contains("restart them with `-join`"), "{advice}");

    cluster.start("s2");
    let new_addresses =
        |cluster: &Cluster, name: &str| cluster.agent(name).request("GET", "/v1/status/peers", None).1.matches("10.77.0.10").count();
    cluster.wait("a majority", |cluster| new_addresses(cluster, "s1") == 2 && new_addresses(cluster, "s2") == 2);
    // These boot when the first two no longer listen.
    cluster.start("s3");
    cluster.start("c1");
    cluster.wait("the late server", |cluster| new_addresses(cluster, "s3") == 3);
    cluster.wait("the node", |cluster| cluster.get("/v1/nodes").to_string().contains("10.77.0.104"));
}
