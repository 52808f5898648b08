//! Tests that a job stays with its data when its node is drained or dies, and the warnings for host volumes of a node's configuration.

use std::fs;

use pannier_kit::cluster::Cluster;
use pannier_kit::program;
use pannier_kit::scripts::{CONTAINER, Script};
use pannier_kit::servers::postgres;

/// Writes a job with one volume. `volume` and `group` are lines of these blocks. Returns the path.
fn job_file(cluster: &Cluster, id: &str, volume: &str, group: &str) -> String {
    let group = &format!("volume \"v\" {{\n type = \"host\"\n {volume}\n }}\n update {{\n max_parallel = 0\n }}\n {group}");
    let path = cluster.agent("s1").data_dir().with_file_name(format!("{id}.nomad.hcl"));
    fs::write(&path, Script { kind: "service", driver: "raw_exec", group, ..CONTAINER }.job(id, "exec sleep 1000")).expect("a file");
    path.to_str().expect("UTF-8").to_owned()
}

fn on(nodes: &str) -> String {
    format!("constraint {{\n attribute = \"${{node.unique.name}}\"\n regexp = \"{nodes}\"\n }}")
}

fn wait_for_node(cluster: &mut Cluster, job: &str) -> String {
    cluster.wait("the job to run", |cluster| cluster.running(job).len() == 1);
    cluster.running(job)[0]["NodeName"].as_str().expect("a name").to_owned()
}

#[test]
fn postgres_keeps_its_rows_through_restart_update_purge_and_reboot() {
    let Some(bin) = postgres() else { return };
    let Some(mut cluster) = Cluster::new("rows", &["s1", "c1"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    let file = cluster.agent("s1").data_dir().with_file_name("db.nomad.hcl");
    let run = |cluster: &Cluster, version: u32| {
        let script =
            format!("test -f /data/PG_VERSION || {bin}/initdb -D /data -U shop; exec {bin}/postgres -D /data -h '' -k /local # {version}");
        let group = "volume \"data\" {\n type = \"host\"\n source = \"shop-db\"\n create = true\n }\n update {\n max_parallel = 0\n }";
        let task = "user = \"nobody\"\n volume_mount {\n volume = \"data\"\n destination = \"/data\"\n }";
        let job = Script { kind: "service", driver: "exec", group, task, ..CONTAINER }.job("db", &script);
        fs::write(&file, job.replace("attempts = 0", "attempts = 3").replace("100ms", "10s")).expect("a file");
        cluster.cli("s1", &["job", "run", "-detach", file.to_str().expect("UTF-8")]);
    };
    // Adds a row in the allocation of this version of the job, and returns the number of rows.
    let add_row = |cluster: &mut Cluster, version: u64| {
        let mut rows = String::new();
        cluster.wait("Postgres to answer", |cluster| {
            let Some(alloc) = cluster.running("db").into_iter().find(|row| row["JobVersion"] == version) else { return false };
            let sql = "create table if not exists t (n int); insert into t values (1); select count(*) from t";
            let psql = [&format!("{bin}/psql"), "-h", "/local", "-U", "shop", "-qAt", "-c", sql, "postgres"];
            let mut command = cluster.agent("s1").within(program());
            let output =
                command.args(["alloc", "exec", "-i=false", alloc["ID"].as_str().expect("an id")]).args(psql).output().expect("it runs");
            String::from_utf8_lossy(&output.stdout).trim().clone_into(&mut rows);
            output.status.success()
        });
        rows
    };
    run(&cluster, 0);
    assert_eq!(add_row(&mut cluster, 0), "1");
    cluster.cli("s1", &["alloc", "restart", cluster.running("db")[0]["ID"].as_str().expect("an id")]);
    assert_eq!(add_row(&mut cluster, 0), "2");
    run(&cluster, 1);
    assert_eq!(add_row(&mut cluster, 1), "3");

    cluster.cli("s1", &["job", "stop", "-purge", "db"]);
    cluster.wait("garbage collection", |cluster| {
        cluster.cli("s1", &["system", "gc"]);
        cluster.get("/v1/allocations").as_array().is_some_and(Vec::is_empty)
    });
    run(&cluster, 2);
    assert_eq!(add_row(&mut cluster, 0), "4");
    cluster.cut_power("c1");
    cluster.start("c1");
    assert_eq!(add_row(&mut cluster, 0), "5");
}

#[test]
fn a_job_waits_for_the_node_with_its_volume() {
    let Some(mut cluster) = Cluster::new("stay", &["s1", "c1", "c2"]) else { return };
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let file = job_file(&cluster, "db", "source = \"shop-db\"\n create = true", &on("^c"));
    cluster.cli("s1", &["job", "run", "-detach", &file]);
    let node = wait_for_node(&mut cluster, "db");
    let (id, first) = (cluster.node_id(&node), cluster.running("db")[0]["ID"].clone());

    // The drain moves the other job, and leaves this one alone.
    cluster.run_job("web", 3);
    cluster.wait("the other job to run", |cluster| cluster.running("web").len() == 3);
    let output = cluster.cli("s1", &["node", "drain", "-enable", "-detach", &id]);
    assert!(output.contains("stays until its volume \"shop-db\" is moved"), "{output}");
    cluster.wait("the other job to leave", |cluster| {
        cluster.running("web").iter().filter(|row| row["NodeName"] != node.as_str()).count() == 3
    });
    assert_eq!(cluster.running("db")[0]["ID"], first);
    cluster.cli("s1", &["node", "drain", "-disable", &id]);

    cluster.cut_power(&node);
    let reason = format!("volume \"shop-db\" is on {node}, which is down");
    cluster.wait("the job to wait", |cluster| cluster.get("/v1/job/db/summary").to_string().contains("which is down"));
    let explanation = cluster.cli("s1", &["job", "explain", "db"]);
    assert!(explanation.contains(&reason) && explanation.contains(&format!("bring {node} back")), "{explanation}");
    assert!(!explanation.contains("more node"), "{explanation}");
    assert!(cluster.cli_refused("s1", &["node", "purge", &id]).contains("shop-db"));

    cluster.start(&node);
    assert_eq!(wait_for_node(&mut cluster, "db"), node);
    assert_eq!(cluster.get("/v1/volumes?type=host").as_array().map(Vec::len), Some(1));
}

#[test]
fn leaving_a_configured_host_volume_is_reported() {
    let Some(mut cluster) = Cluster::new("left", &["s1", "c1", "c2"]) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    cluster.configure(&format!("client {{\n host_volume \"files\" {{\n path = {:?}\n }}\n}}\n", directory.path()));
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1", "c2"]);
    let file = job_file(&cluster, "db", "source = \"files\"", &on("c1"));
    cluster.cli("s1", &["job", "run", "-detach", &file]);
    wait_for_node(&mut cluster, "db");

    let file = job_file(&cluster, "db", "source = \"files\"", &on("c2"));
    let plan = cluster.agent("s1").within(program()).args(["job", "plan", &file]).output().expect("it runs");
    let plan = String::from_utf8_lossy(&[plan.stdout, plan.stderr].concat()).into_owned();
    assert!(plan.contains("host volume \"files\" stays on c1"), "{plan}");

    cluster.cli("s1", &["job", "run", "-detach", &file]);
    cluster.wait("the event", |cluster| cluster.running("db").iter().any(|row| row["TaskStates"].to_string().contains("stays on c1")));
    let output = cluster.cli("s1", &["node", "drain", "-enable", "-detach", &cluster.node_id("c2")]);
    assert!(output.contains("host volume \"files\""), "{output}");
}
