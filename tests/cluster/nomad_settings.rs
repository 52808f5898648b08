//! What the files and jobs of a cluster from Nomad restrict still holds, and its monitoring keeps working.

use pannier_kit::cluster::Cluster;
use serde_json::{Value, json};

/// The only server runs no tasks. `client` has the settings of both nodes.
fn cluster(test: &str, client: &str) -> Option<Cluster> {
    let mut cluster = Cluster::new(test, &["s1", "c1", "c2"])?;
    cluster.configure(&format!("client {{\n{client}\n}}\n"));
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    Some(cluster)
}

/// A batch job on the node `c1` that is neither restarted nor rescheduled, unless `group` says so.
fn run(cluster: &Cluster, name: &str, script: &str, group: Value) {
    let task = json!({"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/sh", "args": ["-c", script]},
        "Resources": {"MemoryMB": 32, "MemoryMaxMB": 400}});
    let mut whole = json!({"Name": "g", "Tasks": [task], "RestartPolicy": {"Attempts": 0, "Mode": "fail"},
        "ReschedulePolicy": {"Attempts": 0, "Unlimited": false},
        "Affinities": [{"LTarget": "${node.unique.name}", "RTarget": "c1", "Operand": "=", "Weight": 100}]});
    whole.as_object_mut().unwrap().extend(group.as_object().unwrap().clone());
    let job = json!({"Job": {"ID": name, "Type": "batch", "TaskGroups": [whole]}});
    let (status, text) = cluster.agent("s1").request("PUT", "/v1/jobs", Some(&job));
    assert_eq!(status, 200, "{text}");
}

fn statuses(cluster: &Cluster, job: &str) -> Vec<String> {
    let rows = cluster.get(&format!("/v1/job/{job}/allocations"));
    let mut statuses: Vec<_> = rows.as_array().unwrap().iter().map(|row| row["ClientStatus"].as_str().unwrap().to_owned()).collect();
    statuses.sort();
    statuses
}

fn wait(cluster: &mut Cluster, job: &str, wanted: &[&str]) {
    cluster.wait(&format!("{job} to be {wanted:?}"), |cluster| statuses(cluster, job) == wanted);
}

#[test]
fn a_drain_repeats_only_work_that_may_be_rescheduled() {
    let Some(mut cluster) = cluster("drain-once", "") else { return };
    run(&cluster, "mailing", "exec sleep 600", json!({}));
    run(&cluster, "report", "exec sleep 600", json!({"ReschedulePolicy": {"Attempts": 1, "Interval": 3_600_000_000_000_u64}}));
    wait(&mut cluster, "mailing", &["running"]);
    wait(&mut cluster, "report", &["running"]);
    cluster.cli("s1", &["node", "drain", "-enable", "-yes", "-force", &cluster.node_id("c1")]);
    wait(&mut cluster, "report", &["complete", "running"]);
    wait(&mut cluster, "mailing", &["failed"]);
    cluster.wait("the mailing to end", |cluster| cluster.get("/v1/job/mailing")["Status"] == "dead");
    assert!(cluster.cli("s1", &["job", "status", "mailing"]).contains("stopped by the drain"));
}

#[test]
fn a_node_keeps_to_its_ports_and_drivers_and_refuses_commands() {
    let settings = "disable_remote_exec = true\nmin_dynamic_port = 33000\nmax_dynamic_port = 33001\nreserved { cores = \"0\" }\n\
                    options = { \"driver.allowlist\" = \"raw_exec\" }";
    let Some(mut cluster) = cluster("limits", settings) else { return };
    run(&cluster, "web", "exec sleep 600", json!({"Networks": [{"DynamicPorts": [{"Label": "a"}, {"Label": "b"}]}]}));
    wait(&mut cluster, "web", &["running"]);
    let id = cluster.running("web")[0]["ID"].as_str().unwrap().to_owned();
    let ports = cluster.get(&format!("/v1/allocation/{id}"))["AllocatedResources"]["Shared"]["Ports"].take();
    assert_eq!(ports.as_array().unwrap().iter().map(|port| port["Value"].as_u64().unwrap()).sum::<u64>(), 33000 + 33001);
    assert!(cluster.cli_refused("s1", &["alloc", "exec", "-i=false", &id, "true"]).contains("disable_remote_exec"));
    let node = cluster.get(&format!("/v1/node/{}", cluster.node_id("c1")));
    assert_eq!(node["Drivers"].as_object().unwrap().keys().collect::<Vec<_>>(), ["raw_exec"]);
    assert!(!node["NodeResources"]["Cpu"]["ReservableCpuCores"].as_array().is_some_and(|cores| cores.contains(&json!(0))));
}

#[test]
fn a_server_gives_the_counters_of_a_node_and_memory_max_follows_the_setting() {
    let Some(mut cluster) = cluster("counters", "") else { return };
    let hog = "exec dd if=/dev/zero of=/dev/null bs=100M count=1";
    run(&cluster, "hog", hog, json!({"RestartPolicy": {"Attempts": 1, "Mode": "fail", "Delay": 1_000_000}}));
    wait(&mut cluster, "hog", &["failed"]);
    let path = format!("/v1/metrics?format=prometheus&node_id={}", cluster.node_id("c1"));
    let (_, text) = cluster.agent("s1").request("GET", &path, None);
    let count = |name: &str| {
        let mut lines = text.lines().filter(|line| line.starts_with(&format!("nomad_client_allocs_{name}{{")));
        lines.find(|line| line.contains("host=\"c1\"") && line.contains("job=\"hog\"")).and_then(|line| line.rsplit(' ').next())
    };
    assert_eq!(["oom_killed", "restart", "failed", "complete"].map(count), ["2", "1", "1", "0"].map(Some), "{text}");
    assert_eq!(cluster.agent("s1").request("GET", "/v1/metrics?node_id=c1", None).0, 404);

    cluster.cli("s1", &["operator", "scheduler", "set-config", "-memory-oversubscription"]);
    cluster.cli("s1", &["job", "eval", "-detach", "-force-reschedule", "hog"]);
    wait(&mut cluster, "hog", &["complete", "failed"]);
}
