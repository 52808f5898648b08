//! Commands that need healthy servers wait for one that is late, and refuse if it is dead.

use std::process::{Child, Stdio};
use std::time::Duration;

use pannier_kit::cluster::Cluster;
use pannier_kit::program;
use pannier_kit::wait::comes_true_within;

const MACHINES: [&str; 3] = ["s1", "s2", "s3"];

/// How long a server stays silent after the start of a command.
const SILENCE: Duration = Duration::from_secs(4);

fn three_machines(test: &str) -> Option<Cluster> {
    let mut cluster = Cluster::new(test, &MACHINES)?;
    cluster.configure("server { enabled = true }\nclient { enabled = true }");
    cluster.form();
    cluster.wait("the nodes", |cluster| MACHINES.iter().all(|name| cluster.node_status(name) == "ready"));
    Some(cluster)
}

fn wait_until_missed(cluster: &mut Cluster, observer: &str, silent: &str) {
    cluster.wait("the silence to be noticed", |cluster| {
        let (_, health) = cluster.agent(observer).try_get("/v1/operator/autopilot/health").unwrap_or_default();
        let address = format!("{}:4647", cluster.agent(silent).ip);
        health["Servers"].as_array().into_iter().flatten().any(|server| server["Address"] == address && server["SerfStatus"] == "failed")
    });
}

/// Starts the three commands on `machine`. Each needs the server `needed`.
fn start_commands(cluster: &Cluster, machine: &str, needed: &str) -> [Child; 3] {
    let address = format!("{}:4647", cluster.agent(needed).ip);
    let commands: [&[&str]; 3] = [
        &["node", "maintenance", "-dry-run", machine],
        &["operator", "upgrade", "-dry-run", "/bin/true"],
        &["operator", "raft", "transfer-leadership", "-peer-address", &address],
    ];
    commands.map(|arguments| {
        let mut command = cluster.agent(machine).within(program());
        command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the CLI runs")
    })
}

#[test]
fn commands_wait_for_a_late_server() {
    let Some(mut cluster) = three_machines("late-server") else { return };
    let [late, other] = <[String; 2]>::try_from(cluster.other_servers(&cluster.leader())).unwrap();
    // An agent computes the checksum of its program at the first request, which is slow for a build without optimisation.
    for name in MACHINES {
        cluster.get(&format!("/v1/agent/program?server_id={name}"));
    }
    cluster.wait("healthy servers", |cluster| cluster.get("/v1/operator/autopilot/health")["FailureTolerance"] == 1);
    cluster.signal(&late, "STOP");
    wait_until_missed(&mut cluster, &other, &late);

    let mut commands = start_commands(&cluster, &other, &late);
    let has_one_ended = comes_true_within(SILENCE, || commands.iter_mut().any(|command| command.try_wait().unwrap().is_some()));
    cluster.signal(&late, "CONT");
    let outputs = commands.map(|command| command.wait_with_output().unwrap());
    assert!(!has_one_ended, "{outputs:#?}");
    assert!(outputs.iter().all(|output| output.status.success()), "{outputs:#?}");
    cluster.wait("the late server to lead", |cluster| cluster.leader() == late);
}

#[test]
fn the_removal_of_a_server_waits_for_a_late_one() {
    let Some(mut cluster) = Cluster::of_servers("late-removal", &MACHINES) else { return };
    let leader = cluster.leader();
    let [late, leaving] = <[String; 2]>::try_from(cluster.other_servers(&leader)).unwrap();
    cluster.signal(&late, "STOP");
    wait_until_missed(&mut cluster, &leader, &late);

    let address = format!("{}:4647", cluster.agent(&leaving).ip);
    let mut command = cluster.agent(&leader).within(program());
    let mut removal = command.args(["operator", "raft", "remove-peer", "-peer-address", &address]).spawn().unwrap();
    let has_ended = comes_true_within(SILENCE, || removal.try_wait().unwrap().is_some());
    cluster.signal(&late, "CONT");
    assert!(removal.wait().unwrap().success());
    assert!(!has_ended);
}

#[test]
fn commands_refuse_and_name_a_dead_server() {
    let Some(mut cluster) = three_machines("dead-server") else { return };
    let [dead, other] = <[String; 2]>::try_from(cluster.other_servers(&cluster.leader())).unwrap();
    cluster.wait("healthy servers", |cluster| cluster.get("/v1/operator/autopilot/health")["FailureTolerance"] == 1);
    cluster.kill(&dead);
    wait_until_missed(&mut cluster, &other, &dead);

    for command in start_commands(&cluster, &other, &dead) {
        let output = command.wait_with_output().unwrap();
        assert!(!output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(&format!("{dead} is not healthy: ")), "{output:?}");
    }
}
