//! Plain processes on machines whose users have different ids.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Child, Stdio};

use pannier_kit::cluster::Cluster;
use pannier_kit::guide::Guide;
use pannier_kit::{is_root, program, servers};
use serde_json::Value;

const MACHINES: [&str; 3] = ["s1", "s2", "s3"];
const SERVERS_RUN_TASKS: &str = "client { enabled = true }";
const SERVICES: [&str; 3] = ["redis", "postgres", "nginx"];

/// Gives the machine an `/etc` of its own, in which these users have the ids from `first_id` on.
fn add_users(cluster: &Cluster, machine: &str, users: &[&str], first_id: usize) {
    let mut script =
        "mkdir /run/upper /run/work; mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc".to_owned();
    for (id, user) in (first_id..).zip(users) {
        script += &format!("\nsed -i '/^{user}:/d' /etc/passwd /etc/group");
        script += &format!("\necho {user}:x:{id}:{id}::/nonexistent:/bin/false >>/etc/passwd; echo {user}:x:{id}: >>/etc/group");
    }
    cluster.agent(machine).shell(&script);
}

fn submit(cluster: &Cluster, job: &str) {
    let file = cluster.agent("s1").dir().join("job.nomad.hcl");
    fs::write(&file, job).expect("a file");
    cluster.cli("s1", &["job", "run", "-detach", file.to_str().expect("UTF-8")]);
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

fn node_of(cluster: &mut Cluster, job: &str) -> String {
    cluster.wait(&format!("{job} to run"), |cluster| cluster.running(job).len() == 1);
    text(&cluster.running(job)[0]["NodeName"])
}

fn runs_of(cluster: &Cluster, parent: &str) -> Vec<Value> {
    let is_run = |row: &&Value| text(&row["JobID"]).starts_with(&format!("{parent}/"));
    cluster.get("/v1/allocations").as_array().into_iter().flatten().filter(is_run).cloned().collect()
}

/// Returns the id of its allocation, once it waits for its signal.
fn start_nightly_run(cluster: &mut Cluster) -> String {
    cluster.cli("s1", &["job", "periodic", "force", "-detach", "nightly"]);
    let running = |cluster: &Cluster| runs_of(cluster, "nightly").into_iter().find(|row| row["ClientStatus"] == "running");
    cluster.wait("the run", |cluster| running(cluster).is_some());
    let id = text(&running(cluster).expect("a run")["ID"]);
    cluster.wait("the run to wait", |cluster| cluster.cli("s1", &["alloc", "logs", "-stderr", &id]).contains("waiting"));
    id
}

fn end_run(cluster: &mut Cluster, id: &str) {
    cluster.cli("s1", &["alloc", "signal", "-s", "SIGUSR1", id]);
    cluster.wait("the end of the run", |cluster| cluster.get(&format!("/v1/allocation/{id}"))["ClientStatus"] == "complete");
}

fn start_maintenance(cluster: &Cluster, node: &str) -> Child {
    let mut command = cluster.agent("s1").within(program());
    command.args(["node", "maintenance", "-timeout", "2m", node]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs")
}

fn acknowledged(cluster: &Cluster, service: &str) -> BTreeSet<String> {
    let log = cluster.agent("user").log();
    let complete_lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    complete_lines.filter_map(|line| line.strip_prefix(service)).map(|key| key.trim().to_owned()).collect()
}

fn wait_for_writes(cluster: &mut Cluster) {
    for service in SERVICES {
        let before = acknowledged(cluster, service).len();
        cluster.wait(&format!("writes to {service}"), |cluster| acknowledged(cluster, service).len() > before + 1);
    }
}

#[test]
fn daemons_from_packages_and_a_nightly_job_pass_the_maintenance_of_each_machine() {
    if !is_root() {
        return pannier::util::skipped::skipped("the machines need root");
    }
    let [Some(redis), Some(postgres), Some(nginx)] = SERVICES.map(servers::unpacked) else { return };
    servers::overlay_usr_with_all(&[&redis, &postgres, &nginx]);
    let Some(mut cluster) = Cluster::new("daemons", &["s1", "s2", "s3", "user"]) else { return };
    for (position, machine) in MACHINES.into_iter().enumerate() {
        add_users(&cluster, machine, &["redis", "postgres", "uploader"], 2120 + position);
    }
    cluster.configure("server { enabled = true }\nclient { enabled = true }");
    cluster.form();
    let mut guide = Guide::open("processes");
    guide.skip_block();
    let example = guide.file("This job runs Debian's Redis, with its data in a volume:");
    for job in [&*example, include_str!("postgres.nomad.hcl"), include_str!("nginx.nomad.hcl"), include_str!("nightly.nomad.hcl")] {
        submit(&cluster, job);
    }
    let addresses = MACHINES.map(|machine| cluster.agent(machine).ip.clone());
    let programs = fs::read_dir("/usr/lib/postgresql").expect("Postgres").flatten().next().expect("a version").path().join("bin");
    let path = format!("{}:/usr/bin:/bin", programs.display());
    cluster.machine("user").start_service("env", |command| {
        command.arg(format!("PATH={path}")).args(["sh", "-c", include_str!("writer.sh"), "writer"]).args(&addresses);
    });
    let mut last_run = start_nightly_run(&mut cluster);
    end_run(&mut cluster, &last_run);

    for machine in MACHINES {
        wait_for_writes(&mut cluster);
        if cluster.get("/v1/volume/host/dumps")["NodeID"] != cluster.node_id(machine) {
            cluster.cli("s1", &["volume", "move", "dumps", machine]);
        }
        last_run = start_nightly_run(&mut cluster);
        let command = start_maintenance(&cluster, machine);
        let report = format!("/v1/node/{}/maintenance", cluster.node_id(machine));
        cluster.wait("the move to wait for the run", |cluster| {
            let moved = cluster.get("/v1/volume/host/dumps/moves")[0].clone();
            moved["AwaitedJobID"].is_string() && moved["Pass"] != 0 && cluster.get(&report)["Progress"]["MoveBlocked"] == true
        });
        end_run(&mut cluster, &last_run);
        let output = command.wait_with_output().expect("it ends");
        assert!(output.status.success(), "{output:?}");
        assert_eq!(cluster.agent(machine).task_pids(), [0; 0]);
        cluster.cli("s1", &["node", "maintenance", "-end", machine]);
    }

    wait_for_writes(&mut cluster);
    assert_eq!(cluster.cli("s1", &["alloc", "logs", &last_run]), "start\nend\n".repeat(4));
    assert_eq!(runs_of(&cluster, "nightly").len(), 4);
    for service in SERVICES {
        let node = node_of(&mut cluster, service);
        let address = &cluster.agent(&node).ip;
        let keys = acknowledged(&cluster, service);
        let query = match service {
            "redis" => format!("redis-cli -h {address} smembers keys"),
            "postgres" => format!("{}/psql -At -h {address} -U postgres -c 'select key from keys'", programs.display()),
            _ => format!("curl -s -w '\\n' 'http://{address}/{{{}}}'", Vec::from_iter(keys.iter().cloned()).join(",")),
        };
        let stored: BTreeSet<String> = cluster.agent("user").shell(&query).lines().map(str::to_owned).collect();
        assert_eq!(keys.difference(&stored).next(), None, "{service} has lost a write");
    }
}

#[test]
fn a_service_that_cannot_run_on_the_target_returns_with_its_data_and_the_maintenance_fails() {
    let Some(mut cluster) = Cluster::new("goback", &["s1", "c1"]) else { return };
    cluster.configure(SERVERS_RUN_TASKS);
    add_users(&cluster, "c1", &["store"], 2120);
    // The data fits only once.
    let volumes = cluster.agent("c1").data_dir().join("host_volumes");
    cluster.agent("c1").shell(&format!("mkdir -p {0}; mount -t tmpfs -o size=24m,mode=700 none {0}", volumes.display()));
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    cluster.wait("the server's node", |cluster| cluster.node_status("s1") == "ready");
    cluster.cli("s1", &["node", "eligibility", "-disable", "s1"]);
    submit(
        &cluster,
        r#"job "db" {
          group "g" {
            volume "v" {
              type   = "host"
              source = "db"
              create = true
            }
            task "t" {
              driver = "exec"
              user   = "store"
              volume_mount {
                volume      = "v"
                destination = "/data"
              }
              config {
                command = "/bin/sh"
                args    = ["-c", "trap 'echo stop >>/data/log; exit' INT; head -c 16000000 /dev/urandom >/data/large; echo start >>/data/log; cat /data/log; sleep 999 & wait"]
              }
            }
          }
        }"#,
    );
    assert_eq!(node_of(&mut cluster, "db"), "c1");
    let first = text(&cluster.running("db")[0]["ID"]);
    cluster.wait("the data", |cluster| cluster.cli("s1", &["alloc", "logs", &first]) == "start\n");
    cluster.cli("s1", &["node", "eligibility", "-enable", "s1"]);

    let refusal = cluster.cli_refused("s1", &["node", "maintenance", "c1"]);
    assert!(refusal.contains("was undone") && refusal.contains("unknown user \"store\""), "{refusal}");
    assert_eq!(node_of(&mut cluster, "db"), "c1");
    let id = text(&cluster.running("db")[0]["ID"]);
    cluster.wait("the data of both starts", |cluster| cluster.cli("s1", &["alloc", "logs", &id]) == "start\nstop\nstart\n");
    let report = format!("/v1/node/{}/maintenance", cluster.node_id("c1"));
    cluster.wait("the cause", |cluster| cluster.get(&report).to_string().contains("has moved back with its newest data"));
    assert_eq!(cluster.get("/v1/volume/host/db/moves").as_array().map(Vec::len), Some(2));
}

#[test]
fn a_maintenance_preempts_what_its_dry_run_names() {
    let Some(mut cluster) = Cluster::new("preempts", &["s1", "c1"]) else { return };
    cluster.configure(SERVERS_RUN_TASKS);
    cluster.bootstrap("s1");
    cluster.cli("s1", &["operator", "scheduler", "set-config", "-preempt-service-scheduler=true"]);
    let job = |name: &str, priority: u8| {
        let task = "driver = \"exec\"\n config {\n command = \"/bin/sleep\"\n args = [\"999\"]\n }\n resources { memory = 700 }";
        format!("job \"{name}\" {{\n priority = {priority}\n migrate {{ min_healthy_time = \"1s\" }}\n task \"t\" {{\n {task}\n }}\n }}")
    };
    submit(&cluster, &job("filler", 10));
    assert_eq!(node_of(&mut cluster, "filler"), "s1");
    cluster.join_clients(&["c1"]);
    submit(&cluster, &job("shop", 90));
    assert_eq!(node_of(&mut cluster, "shop"), "c1");

    let report = cluster.get(&format!("/v1/node/{}/maintenance", cluster.node_id("c1")));
    assert!(report["Warnings"].to_string().contains("filler.t is preempted on s1"), "{report}");
    cluster.cli("s1", &["node", "maintenance", "c1"]);
    assert_eq!(node_of(&mut cluster, "shop"), "s1");
}

#[test]
fn a_run_that_has_lost_a_node_has_failed_everywhere_and_stays_finished_when_the_node_returns() {
    let Some(mut cluster) = Cluster::new("sysrun", &["s1", "c1"]) else { return };
    cluster.configure(SERVERS_RUN_TASKS);
    cluster.shorten_heartbeats();
    cluster.bootstrap("s1");
    cluster.join_clients(&["c1"]);
    cluster.wait("the server's node", |cluster| cluster.node_status("s1") == "ready");
    submit(
        &cluster,
        r#"job "tidy" {
          type = "sysbatch"
          periodic { crons = ["30 2 1 1 *"] }
          task "t" {
            driver = "exec"
            config {
              command = "/bin/sh"
              args    = ["-c", "[ ${node.unique.name} = s1 ] || sleep 999"]
            }
          }
        }"#,
    );
    cluster.cli("s1", &["job", "periodic", "force", "-detach", "tidy"]);
    let statuses = |cluster: &Cluster| runs_of(cluster, "tidy").iter().map(|row| text(&row["ClientStatus"])).collect::<BTreeSet<_>>();
    cluster.wait("both instances", |cluster| statuses(cluster) == ["complete", "running"].map(String::from).into());
    cluster.cut_power("c1");
    let run = text(&runs_of(&cluster, "tidy")[0]["JobID"]);
    let path = format!("/v1/job/{}", run.replace('/', "%2F"));
    cluster.wait("the end of the run", |cluster| cluster.get(&path)["Status"] == "dead");

    assert_eq!(cluster.get(&format!("{path}/summary"))["Condition"]["Status"], "failed");
    assert!(cluster.cli("s1", &["job", "status", &run]).contains("its node c1 was lost"));
    cluster.wait("the alert", |cluster| cluster.get("/v1/alerts").to_string().contains("run-failed"));
    let metrics = cluster.agent("s1").request("GET", "/v1/metrics?format=prometheus", None).1;
    assert!(metrics.lines().any(|line| line.contains("last_run_failed") && line.ends_with(" 1")), "{metrics}");

    cluster.start("c1");
    cluster.wait("the node to return", |cluster| cluster.node_status("c1") == "ready");
    // The scheduler takes evaluations in their order.
    cluster.run_job("marker", 1);
    node_of(&mut cluster, "marker");
    assert_eq!(runs_of(&cluster, "tidy").len(), 2);
}
